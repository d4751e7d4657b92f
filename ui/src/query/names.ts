// Names, values and metadata for autocompletion, cached for some minutes.
import type { PrometheusClient } from '@prometheus-io/codemirror-promql/dist/esm/client/prometheus'
import { labelMatchersToString } from '@prometheus-io/codemirror-promql/dist/esm/parser'
import type { Matcher } from '@prometheus-io/codemirror-promql/dist/esm/types'
import { type Metadata, flags, labelNames, labelValues, metadata, series } from '../api/names'
import { readScope } from '../scope/scope'

const CACHE_MS = 5 * 60_000
const CACHE_ENTRIES_MAX = 500
/** The maximum length of a completion list. */
const NAMES_MAX = 20_000

const cache = new Map<string, { until: number; response: Promise<unknown> }>()

/** Caches the result of `load`. A failure yields `nothing` and is not cached. */
export function cached<T>(name: string, load: () => Promise<T>, nothing: T): Promise<T> {
  const key = JSON.stringify([name, readScope()])
  const found = cache.get(key)
  if (found && found.until > Date.now()) return found.response as Promise<T>
  const response = load().catch(() => {
    cache.delete(key)
    return nothing
  })
  cache.delete(key)
  cache.set(key, { until: Date.now() + CACHE_MS, response })
  const [oldest] = cache.keys()
  if (cache.size > CACHE_ENTRIES_MAX && oldest !== undefined) cache.delete(oldest)
  return response
}

function selection(metric = '', matchers?: Matcher[], label?: string) {
  const text = labelMatchersToString(metric, matchers, label)
  return { match: text === '' || text === '{}' ? undefined : [text], limit: NAMES_MAX }
}

/** The result has no prototype, since a metric may be named `constructor`. */
export async function metricMetadata(): Promise<Record<string, Metadata[]>> {
  const byMetric = await cached('metadata', () => metadata(), {})
  Object.setPrototypeOf(byMetric, null)
  return byMetric
}

/** The data source of the editor's autocompletion. */
export const names: PrometheusClient = {
  labelNames(metric) {
    const chosen = selection(metric)
    return cached(`names ${JSON.stringify(chosen)}`, async () => (await labelNames(chosen)).data, [])
  },
  labelValues(label, metric, matchers) {
    const chosen = selection(metric, matchers, label)
    return cached(`values ${label} ${JSON.stringify(chosen)}`, async () => (await labelValues(label, chosen)).data, [])
  },
  async series(metric, matchers, label) {
    const found = await cached(
      `series ${metric}`,
      async () => (await series(selection(metric, matchers, label))).data,
      [],
    )
    return found.map((labels) => new Map(Object.entries(labels)))
  },
  metricNames: () => names.labelValues('__name__'),
  metricMetadata,
  flags: () => cached('flags', () => flags(), {}),
}
