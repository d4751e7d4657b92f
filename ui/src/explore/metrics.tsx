// The Metrics tab: search as you type. One metric at a time expands to show its labels.
import { cardinality, findMetrics, type Metric } from '../api/metrics'
import { findMetadata } from '../api/names'
import { isForbidden } from '../api/request'
import { DocsLink } from '../docs/link'
import { paramsOfQuery } from '../query/link'
import { metricMetadata } from '../query/names'
import { type Fetched, useFetch } from '../ui/fetch'
import { ErrorBox } from '../ui/notice'
import { go, Link } from '../ui/router'
import { count, counted } from '../ui/units'
import type { ViewProps } from '../views'
import { LabelsOf } from './labels'
import { changed, type } from './params'
import { graphsOf, selectorOfAny } from './selector'

const SHOWN = 100
const SHOWN_MAX = 10_000
/** How many metrics get a series count. Their names must fit into one URL. */
const COUNTED = 100
const COUNTED_LENGTH_MAX = 6000

export function MetricsTab({ params }: ViewProps) {
  const text = params.get('search') ?? ''
  const limit = Math.min(SHOWN_MAX, Number(params.get('shown')) || SHOWN)
  const found = useFetch(`${limit} ${text}`, (signal) => findMetrics(text, limit, signal))
  const metrics = useFamilyMetadata(found.data?.metrics ?? [])
  const series = useSeriesOf(metrics)
  const open = params.get('metric')
  return (
    <section class="panel" aria-busy={found.busy}>
      <div class="row">
        <input
          type="search"
          class="grow"
          placeholder="Search metrics by words or letters of the name"
          aria-label="Search metrics"
          value={text}
          onInput={(event) => type(params, 'search', event)}
          autofocus
        />
        <span class="muted" role="status">
          {found.data && `${found.data.more ? 'first ' : ''}${counted(metrics.length, 'metric')}`}
        </span>
      </div>
      <ErrorBox error={found.error} onRetry={found.retry} />
      {!isForbidden(series.error) && <ErrorBox title="Cannot count the series." error={series.error} onRetry={series.retry} />}
      <ul class="metrics">
        {metrics.map((metric) => (
          <Entry
            key={metric.name}
            metric={metric}
            series={series.data?.get(metric.name)}
            open={metric.name === open}
            onToggle={() => go(changed(params, { metric: metric.name === open ? '' : metric.name, label: '' }))}
            params={params}
          />
        ))}
      </ul>
      {found.data && metrics.length === 0 && (
        <p class="muted">
          {text === '' ? (
            <>
              No samples in the last hour. See <DocsLink topic="Sending data" />.
            </>
          ) : (
            'No metric of the last hour matches.'
          )}
        </p>
      )}
      {found.data?.more && limit < SHOWN_MAX && (
        <button type="button" onClick={() => go(changed(params, { shown: String(limit * 5) }), { replace: true })}>
          Show more
        </button>
      )}
    </section>
  )
}

/** Adds the type and help of their family to metrics such as `x_bucket`, for which the search has none. */
function useFamilyMetadata(metrics: readonly Metric[]): Metric[] {
  const { data = {} } = useFetch(metrics.some(({ type: kind }) => !kind) ? 'metadata' : null, metricMetadata)
  return metrics.map((metric) => {
    const family = metric.type ? undefined : findMetadata(data, metric.name)
    return { ...metric, ...family }
  })
}

/** Series counts of the first metrics. They need the permission for cardinality. */
function useSeriesOf(metrics: readonly Metric[]): Fetched<ReadonlyMap<string, number>> {
  const names: string[] = []
  let length = 0
  for (const { name } of metrics.slice(0, COUNTED)) {
    length += encodeURIComponent(name).length + 3
    if (length < COUNTED_LENGTH_MAX) names.push(name)
  }
  const match = names.length > 0 ? selectorOfAny(names) : null
  return useFetch(match, async (signal) => {
    const counts = await cardinality({ match: match ?? '', limit: COUNTED }, signal)
    return new Map(counts.seriesCountByMetricName.map(({ name, value }) => [name, value]))
  })
}

interface EntryProps extends ViewProps {
  metric: Metric
  series: number | undefined
  open: boolean
  onToggle: () => void
}

function Entry({ metric, series, open, onToggle, params }: EntryProps) {
  const { name, type: kind, unit, help } = metric
  const [best] = graphsOf(metric)
  return (
    <li class={open ? 'open' : ''}>
      <div class="head">
        <button type="button" class="quiet mono name" aria-expanded={open} onClick={onToggle}>
          {name}
        </button>
        <span class="kind">
          {kind && <span class="tag">{kind}</span>}
          {unit && <span class="tag">{unit}</span>}
        </span>
        <span class="number muted">{series !== undefined && `${count(series)} series`}</span>
        <Link params={paramsOfQuery(best.expr)} title={best.expr}>
          Graph
        </Link>
      </div>
      {help && <p class="help muted">{help}</p>}
      {open && <LabelsOf metric={metric} params={params} />}
    </li>
  )
}
