// All tenants, those nearest to a limit first.
import { useMemo } from 'preact/hooks'
import type { Tenancy, Tenant } from '../api/tenants'
import { changed, type } from '../explore/params'
import { Link } from '../ui/router'
import { hasWords, wordsOf } from '../ui/search'
import { Share } from '../ui/share'
import { type Column, Table } from '../ui/table'
import { bytes, count, plural, rate, span } from '../ui/units'
import type { ViewProps } from '../views'
import { nearestLimit, toneOf } from './limits'

function rowOf(tenant: Tenant) {
  const nearest = nearestLimit(tenant)
  const beyond = Object.values(tenant.exceeded).reduce((sum, one) => sum + one, 0)
  return { ...tenant, nearest, beyond, tone: toneOf(nearest?.share ?? 0) }
}

type Row = ReturnType<typeof rowOf>

const FILTERS: readonly { name: string; title: string; keeps: (row: Row) => boolean }[] = [
  { name: '', title: 'All tenants', keeps: () => true },
  { name: 'near', title: 'Near or at a limit', keeps: ({ tone }) => tone !== 'good' },
  { name: 'exceeded', title: 'Have exceeded a limit', keeps: ({ beyond }) => beyond > 0 },
]

function figure(name: string, hint: string, by: (row: Row) => number, format: (value: number) => string): Column<Row> {
  return { name, hint, numeric: true, by, cell: (row) => format(by(row)) }
}

const FIGURES: Column<Row>[] = [
  {
    name: 'Nearest limit',
    numeric: true,
    by: ({ nearest }) => nearest?.share ?? NaN,
    cell: ({ nearest, tone }) =>
      nearest ? (
        <>
          <span class={tone === 'good' ? 'muted' : `tone-${tone}`}>{nearest.title}</span>{' '}
          <Share part={nearest.share} whole={1} tone={tone} />
        </>
      ) : (
        '–'
      ),
  },
  figure('Exceeded', 'Samples, queries and others that were beyond a limit', (row) => row.beyond, count),
  figure('Active series', 'In the whole cluster', (row) => row.activeSeries, count),
  figure('Samples/s', 'In the last minute', (row) => row.samplesPerSecond, rate),
  figure('Stored', 'Block files on all replicas', (row) => row.storedBytes, bytes),
  figure('Query time', 'On this node', (row) => row.querySeconds, span),
]

export function TenantList({ tenancy, params }: ViewProps & { tenancy: Tenancy }) {
  const text = params.get('search') ?? ''
  const filter = FILTERS.find(({ name }) => name === params.get('show'))
  const all = useMemo(() => tenancy.tenants.map(rowOf), [tenancy])
  const words = wordsOf(text)
  // A copied label, such as `team="shop"`, finds its tenant. The label's name alone must not find them all.
  const prefix = text.includes('=') ? `${tenancy.label}=` : ''
  const rows = all.filter((row) => hasWords(prefix + row.tenant, words) && (filter?.keeps(row) ?? true))

  const total = (tone: Row['tone']) => {
    const found = all.filter((row) => row.tone === tone).length
    return <b class={found > 0 ? `tone-${tone}` : ''}>{count(found)}</b>
  }
  const names: Column<Row> = {
    name: 'Tenant',
    by: ({ tenant }) => tenant,
    cell: ({ tenant, enforced, notes }) => (
      <>
        <Link params={changed(params, { tenant })}>
          <span class="mono">{tenant}</span>
        </Link>
        {notes.length > 0 && (
          <span class="tag" title={notes.join('\n')}>
            {enforced ? 'see notes' : 'not enforced'}
          </span>
        )}
      </>
    ),
  }

  return (
    <>
      <p class="summary">
        <b>{count(all.length)}</b> {plural(all.length, 'tenant')} by the label <code>{tenancy.label}</code>
        {tenancy.header && ', which X-Scope-OrgID sets'}: {total('bad')} at a limit, {total('warn')} near one
      </p>
      <section class="panel">
        <div class="row">
          <input
            type="search"
            class="grow"
            placeholder="Search tenants…"
            aria-label="Search tenants"
            value={text}
            onInput={(event) => type(params, 'search', event)}
          />
          <select aria-label="Show" value={filter?.name ?? ''} onChange={(event) => type(params, 'show', event)}>
            {FILTERS.map(({ name, title }) => (
              <option key={name} value={name}>
                {title}
              </option>
            ))}
          </select>
        </div>
        <Table
          caption="Tenants"
          columns={[names, ...FIGURES]}
          rows={rows}
          keyOf={({ tenant }) => tenant}
          sorted={{ column: 'Nearest limit', down: true }}
          empty={all.length === 0 ? 'No tenant has sent samples yet.' : 'No tenant matches.'}
        />
      </section>
    </>
  )
}
