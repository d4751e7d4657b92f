// One tenant: each limit beside its usage, and the largest metrics with their labels.
import type { Tenancy, Tenant } from '../api/tenants'
import { changed } from '../explore/params'
import { paramsOfQuery } from '../query/link'
import { writeScope } from '../scope/scope'
import { useFetch } from '../ui/fetch'
import { ErrorBox, Notice } from '../ui/notice'
import { Link, paramsOf } from '../ui/router'
import { Share } from '../ui/share'
import { type Column, Table } from '../ui/table'
import { bytes, count, counted, rate, span } from '../ui/units'
import type { ViewProps } from '../views'
import { type Limit, limitsOf, toneOf } from './limits'
import { LABELS_MAX, tenantSelector, valueCounts, VALUES_MAX, valuesQuery } from './series'

const LIMIT_COLUMNS: Column<Limit>[] = [
  {
    name: 'Name',
    cell: ({ title, key }) => (
      <>
        {title} <code class="muted">{key}</code>
      </>
    ),
  },
  { name: 'Usage', numeric: true, cell: ({ format, usage }) => format(usage) },
  { name: 'Limit', numeric: true, cell: ({ format, value }) => (value === undefined ? 'none' : format(value)) },
  { name: 'Share', numeric: true, cell: ({ share }) => share >= 0 && <Share part={share} whole={1} tone={toneOf(share)} /> },
  {
    name: 'Exceeded by',
    numeric: true,
    cell: ({ exceeded, nouns }) =>
      exceeded > 0 && <span class="tone-bad">{nouns ? counted(exceeded, ...nouns) : count(exceeded)}</span>,
  },
]

interface DetailProps extends ViewProps {
  tenancy: Tenancy
  tenant: Tenant
}

export function TenantDetail({ tenancy, tenant, params }: DetailProps) {
  return (
    <>
      <h1>{tenant.tenant}</h1>
      <p>
        <b>{count(tenant.activeSeries)}</b> active series, <b>{rate(tenant.samplesPerSecond)}</b> samples/s,{' '}
        <b>{bytes(tenant.storedBytes)}</b> in block files, <b>{span(tenant.querySeconds)}</b> of query time
      </p>
      {tenant.notes.map((note) => (
        <Notice key={note} tone="info">
          {note}
        </Notice>
      ))}
      <section class="panel">
        <h2>Limits</h2>
        <Table caption="Limits" columns={LIMIT_COLUMNS} rows={limitsOf(tenant)} keyOf={({ key }) => key} empty="No limits are set." />
        <p class="muted">
          A series is active for {span(tenancy.activeWindowSeconds)} after its last sample. The usage of queries is that on
          node {tenancy.node}.
        </p>
      </section>
      <Metrics tenancy={tenancy} tenant={tenant} params={params} />
    </>
  )
}

function Metrics({ tenancy, tenant, params }: DetailProps) {
  const metric = params.get('metric') ?? tenant.largestMetrics[0]?.name
  const columns: Column<Tenant['largestMetrics'][number]>[] = [
    {
      name: 'Metric',
      cell: ({ name }) => (
        <Link params={changed(params, { metric: name })} current={name === metric} title="Count the values of its labels">
          <span class="mono">{name}</span>
        </Link>
      ),
    },
    { name: 'Series', numeric: true, cell: (row) => count(row.series) },
    { name: 'Share', numeric: true, cell: (row) => <Share part={row.series} whole={tenant.activeSeries} /> },
  ]
  const scope = { storage: '', tenant: tenancy.defaults ? `${tenancy.label}=${tenant.tenant}` : '' }
  const empty = tenant.activeSeries > 0 ? 'Only a user who sees all series of the tenant gets this list.' : 'No active series.'
  return (
    <div class="panels apart">
      <section class="panel">
        <h2>Largest metrics</h2>
        <Table caption="Largest metrics" columns={columns} rows={tenant.largestMetrics} keyOf={({ name }) => name} empty={empty} />
        <p>
          <Link params={writeScope(paramsOf('explore', { part: 'series' }), scope)}>Cardinality of this tenant</Link>
        </p>
      </section>
      {metric && <Labels key={metric} tenancy={tenancy} tenant={tenant} metric={metric} />}
    </div>
  )
}

function Labels({ tenancy, tenant, metric }: Omit<DetailProps, 'params'> & { metric: string }) {
  const selector = tenantSelector(tenancy.label, tenant.tenant, metric)
  const start = Date.now() / 1000 - tenancy.activeWindowSeconds
  const found = useFetch(selector, (signal) => valueCounts(selector, start, signal))
  return (
    <section class="panel" aria-busy={found.busy}>
      <h2>Labels of {metric}</h2>
      <ErrorBox error={found.error} onRetry={found.retry} />
      {found.data && (
        <Table
          caption="Labels"
          columns={[
            {
              name: 'Label',
              cell: ({ name }) => (
                <Link params={paramsOfQuery(valuesQuery(selector, name))} title="Graph the number of its values">
                  <span class="mono">{name}</span>
                </Link>
              ),
            },
            { name: 'Values', numeric: true, cell: ({ value }) => count(value) + (value >= VALUES_MAX ? ' or more' : '') },
          ]}
          rows={found.data.filter(({ name }) => name !== '__name__' && name !== tenancy.label)}
          keyOf={({ name }) => name}
          empty="No labels were found."
        />
      )}
      <p class="muted">
        {found.busy && 'Counting… '}
        {found.data?.length === LABELS_MAX && `Only the first ${LABELS_MAX} labels are counted. `}
        <Link params={paramsOfQuery(`count(${selector})`)}>Graph the number of series</Link>
      </p>
    </section>
  )
}
