// Metric search, cardinality and usage endpoints.
import { scoped } from '../scope/scope'
import { hasLetters, hasWords, wordsOf } from '../ui/search'
import { ApiError, fetchData, fetchJson, send } from './request'

export interface Metric {
  name: string
  type?: string
  help?: string
  unit?: string
}

export interface MetricSearch {
  metrics: Metric[]
  /** Whether more metrics match than the limit allows. */
  more: boolean
}

/** The most names that one search returns. */
const SEARCH_LIMIT_MAX = 10_000

/** Metrics that match every word of `text` in any order, the best first; all metrics by name if it is empty. */
export async function findMetrics(text: string, limit: number, signal?: AbortSignal): Promise<MetricSearch> {
  const words = wordsOf(text)
  if (words.length <= 1) return search(words[0] ?? '', limit, signal)
  // The API combines several terms with OR.
  const { metrics, more } = await search(words[0] ?? '', SEARCH_LIMIT_MAX, signal)
  const matching = metrics.filter(({ name }) => hasLetters(name, words))
  matching.sort((a, b) => Number(hasWords(b.name, words)) - Number(hasWords(a.name, words)))
  return { metrics: matching.slice(0, limit), more: more || matching.length > limit }
}

async function search(text: string, limit: number, signal?: AbortSignal): Promise<MetricSearch> {
  const sought = text === '' ? {} : { 'search[]': text, sort_by: 'score', case_sensitive: false }
  const params = { ...sought, include_metadata: true, limit }
  const response = await send('api/v1/search/metric_names', scoped({ params, signal }))
  const found: MetricSearch = { metrics: [], more: false }
  // NDJSON: lines with results, then a last line with the status.
  for (const line of (await response.text()).split('\n').filter((one) => one !== '')) {
    const part = JSON.parse(line) as { results?: Metric[]; has_more?: boolean; error?: string }
    if (part.error !== undefined) throw new ApiError('search', part.error, response.status)
    found.metrics.push(...(part.results ?? []))
    found.more ||= part.has_more ?? false
  }
  return found
}

export interface NameCount {
  name: string
  value: number
}

/** Series counts, each list sorted by count, descending. */
export interface Cardinality {
  /** In a cluster: the node whose series were counted. */
  node?: string
  totalSeries: number
  totalLabelValuePairs: number
  seriesCountByMetricName: (NameCount & { requestsCount: number; lastRequestTimestamp: number })[]
  labelValueCountByLabelName: NameCount[]
  seriesCountByLabelName: NameCount[]
  seriesCountByLabelValuePair: NameCount[]
  seriesCountByFocusLabelValue: NameCount[]
}

interface CardinalityRequest {
  /** Counts only the series that match this selector. */
  match?: string | undefined
  /** Counts the series of each value of this label. */
  focus?: string | undefined
  /** Counts the series of this day in UTC, as in `2026-01-31`, instead of those in memory. */
  date?: string | undefined
  /** Entries of each list. */
  limit: number
}

export async function cardinality(
  { match, focus, date, limit }: CardinalityRequest,
  signal?: AbortSignal,
): Promise<Cardinality> {
  const params = { limit, date, 'match[]': match, focusLabel: focus }
  return (await fetchData<Cardinality>('api/v1/status/tsdb', scoped({ params, signal }))).data
}

export interface UnusedMetrics {
  /** In a cluster: the node whose queries were counted. */
  node?: string
  /** When query tracking began, in Unix seconds. */
  statsCollectedSince: number
  /** Metrics that were written in the last day. */
  statsCollectedRecordsTotal: number
  records: { metricName: string; queryRequestsCount: number; lastRequestTimestamp: number }[]
}

/** Metrics that have not been queried for `span`, as in `30d`. */
export function unusedMetrics(span: string, limit: number, signal?: AbortSignal): Promise<UnusedMetrics> {
  return fetchJson<UnusedMetrics>('api/v1/status/metric_names_stats', { params: { unusedFor: span, limit }, signal })
}
