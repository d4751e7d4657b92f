// Query endpoints.
import { scoped } from '../scope/scope'
import { type ApiResponse, fetchData } from './request'

export type Labels = Readonly<Record<string, string>>

export type Moment = [seconds: number, value: string]

/** A bucket consists of boundary rule, lower bound, upper bound and count. */
export interface NativeHistogram {
  count: string
  sum: string
  buckets?: [kind: number, lower: string, upper: string, count: string][]
}

export type MomentHistogram = [seconds: number, value: NativeHistogram]

export interface InstantSeries {
  metric: Labels
  value?: Moment
  histogram?: MomentHistogram
}

export interface RangeSeries {
  metric: Labels
  values?: Moment[]
  histograms?: MomentHistogram[]
}

export type Result =
  | { resultType: 'vector'; result: InstantSeries[] }
  | { resultType: 'matrix'; result: RangeSeries[] }
  | { resultType: 'scalar'; result: Moment }
  | { resultType: 'string'; result: Moment }

interface Common {
  query: string
  /** The maximum number of series in the result. */
  limit?: number
  timeout?: string
  trace?: boolean
  signal?: AbortSignal
}

const flag = (on: boolean | undefined) => (on ? 1 : undefined)

/** Runs an instant query at `time` in seconds, by default now. */
export function queryInstant({ signal, trace, ...params }: Common & { time?: number }): Promise<ApiResponse<Result>> {
  return fetchData('api/v1/query', scoped({ method: 'POST', params: { ...params, trace: flag(trace) }, signal }))
}

/** Formats a query over several lines. */
export async function formatQuery(query: string, signal?: AbortSignal): Promise<string> {
  return (await fetchData<string>('api/v1/format_query', { method: 'POST', params: { query }, signal })).data
}

export interface Exemplar {
  labels: Labels
  value: string
  /** Seconds. */
  timestamp: number
}

export interface SeriesExemplars {
  seriesLabels: Labels
  exemplars: Exemplar[]
}

/** Exemplars of all series that a query reads; times in seconds. */
export async function queryExemplars(
  params: { query: string; start: number; end: number },
  signal?: AbortSignal,
): Promise<SeriesExemplars[]> {
  return (await fetchData<SeriesExemplars[]>('api/v1/query_exemplars', scoped({ method: 'POST', params, signal }))).data
}
