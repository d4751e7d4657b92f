// A metric's labels with their value counts, and the series count of each value of one label.
import { cardinality, type NameCount, type Metric } from '../api/metrics'
import { labelNames, labelValues } from '../api/names'
import { isForbidden } from '../api/request'
import { paramsOfQuery } from '../query/link'
import { useFetch } from '../ui/fetch'
import { CopyButton } from '../ui/copy'
import { ErrorBox } from '../ui/notice'
import { go, Link, paramsOf } from '../ui/router'
import { Share } from '../ui/share'
import { type Column, Table } from '../ui/table'
import { count } from '../ui/units'
import type { ViewProps } from '../views'
import { changed } from './params'
import { graphsOf, matcher, narrow, selectorOf } from './selector'

const LABELS_MAX = 100
const VALUES_MAX = 1000

interface LabelsProps extends ViewProps {
  metric: Metric
}

export function LabelsOf({ metric, params }: LabelsProps) {
  const selector = selectorOf(metric.name)
  const match = `{${matcher('__name__', metric.name)}}`
  const labels = useFetch(match, (signal) => labelsOf(match, signal))
  const names = labels.data?.filter(({ name }) => name !== '__name__')
  const label = names?.find(({ name }) => name === params.get('label'))?.name ?? names?.[0]?.name
  return (
    <div class="detail">
      <div class="row">
        {graphsOf(metric).map(({ title, expr }) => (
          <Link key={title} params={paramsOfQuery(expr)} title={expr}>
            {title}
          </Link>
        ))}
        <Link params={paramsOf('explore', { part: 'series', match: selector })}>Cardinality</Link>
        <CopyButton text={selector} title="Copy the selector" label="Copy name" />
      </div>
      <ErrorBox error={labels.error} onRetry={labels.retry} />
      {names?.length === 0 && <p class="muted">This metric has no labels.</p>}
      {label !== undefined && (
        <div class="labels">
          <ul aria-label="Labels">
            {names?.map(({ name, value }) => (
              <li key={name}>
                <button
                  type="button"
                  class="quiet mono"
                  aria-pressed={name === label}
                  onClick={() => go(changed(params, { label: name }), { replace: true })}
                >
                  {name} <span class="muted">{Number.isNaN(value) ? '' : count(value)}</span>
                </button>
              </li>
            ))}
          </ul>
          <ValuesOf metric={metric} match={match} label={label} />
        </div>
      )}
    </div>
  )
}

/** Labels with their value counts; without counts for users who lack permission for cardinality. */
async function labelsOf(match: string, signal: AbortSignal): Promise<NameCount[]> {
  try {
    return (await cardinality({ match, limit: LABELS_MAX }, signal)).labelValueCountByLabelName
  } catch (error) {
    if (!isForbidden(error)) throw error
    return uncounted((await labelNames({ match: [match] }, signal)).data)
  }
}

async function valuesOf(match: string, label: string, signal: AbortSignal): Promise<NameCount[]> {
  try {
    return (await cardinality({ match, focus: label, limit: VALUES_MAX }, signal)).seriesCountByFocusLabelValue
  } catch (error) {
    if (!isForbidden(error)) throw error
    return uncounted((await labelValues(label, { match: [match] }, signal)).data)
  }
}

function uncounted(names: readonly string[]): NameCount[] {
  return names.map((name) => ({ name, value: NaN }))
}

function ValuesOf({ metric, match, label }: { metric: Metric; match: string; label: string }) {
  const values = useFetch(`${label} ${match}`, (signal) => valuesOf(match, label, signal))
  const rows = values.data ?? []
  const whole = rows.reduce((sum, { value }) => sum + value, 0)
  const selector = selectorOf(metric.name)
  const columns: Column<NameCount>[] = [
    {
      name: 'value',
      title: `Values of ${label}`,
      by: ({ name }) => name,
      cell: ({ name }) => {
        const [best] = graphsOf(metric)
        const expr = best.expr.replace(selector, () => narrow(selector, label, name))
        return (
          <Link params={paramsOfQuery(expr)} title="Graph of this value">
            <span class="mono">{name}</span>
          </Link>
        )
      },
    },
  ]
  if (!Number.isNaN(whole)) {
    columns.push(
      { name: 'series', title: 'Series', numeric: true, by: ({ value }) => value, cell: ({ value }) => count(value) },
      { name: 'share', title: 'Share', cell: ({ value }) => <Share part={value} whole={whole} /> },
    )
  }
  return (
    <div class="grow" aria-busy={values.busy}>
      <ErrorBox error={values.error} onRetry={values.retry} />
      {values.data && (
        <Table key={label} caption={`Values of ${label}`} columns={columns} rows={rows} keyOf={({ name }) => name} />
      )}
      {rows.length === VALUES_MAX && <p class="muted">Showing the {count(VALUES_MAX)} values with the most series.</p>}
    </div>
  )
}
