// Label, series and metadata endpoints.
import { scoped } from '../scope/scope'
import type { Labels } from './query'
import { type ApiResponse, fetchData } from './request'

export interface Selection {
  /** Selectors; a series counts if one of them matches. */
  match?: readonly string[] | undefined
  /** Seconds. */
  start?: number
  end?: number
  limit?: number
}

const params = ({ match, ...rest }: Selection) => ({ ...rest, 'match[]': match })

export function labelNames(selection: Selection = {}, signal?: AbortSignal): Promise<ApiResponse<string[]>> {
  return fetchData('api/v1/labels', scoped({ method: 'POST', params: params(selection), signal }))
}

export function labelValues(
  name: string,
  selection: Selection = {},
  signal?: AbortSignal,
): Promise<ApiResponse<string[]>> {
  return fetchData(`api/v1/label/${encodeURIComponent(name)}/values`, scoped({ params: params(selection), signal }))
}

export function series(selection: Selection, signal?: AbortSignal): Promise<ApiResponse<Labels[]>> {
  return fetchData('api/v1/series', scoped({ method: 'POST', params: params(selection), signal }))
}

export interface Metadata {
  type: string
  help: string
  unit: string
}

/** Metadata by metric name; only that of `metric` if it is given. */
export async function metadata(metric?: string, signal?: AbortSignal): Promise<Record<string, Metadata[]>> {
  return (await fetchData<Record<string, Metadata[]>>('api/v1/metadata', scoped({ params: { metric }, signal }))).data
}

/** The suffixes of the series that belong to a metric family of each type. */
const SUFFIXES: Readonly<Record<string, readonly string[]>> = {
  counter: ['_total'],
  histogram: ['_bucket', '_sum', '_count'],
  gaugehistogram: ['_bucket'],
  summary: ['_sum', '_count'],
}

/** The metadata of a metric, or else of its family: senders describe `x_bucket` under the name `x`. */
export function findMetadata(all: Readonly<Record<string, Metadata[]>>, name: string): Metadata | undefined {
  const of = (key: string) => (Object.hasOwn(all, key) ? all[key] : undefined)
  const family = name.replace(/_[a-z]+$/, '')
  const suffix = name.slice(family.length)

  // A `_created` series holds the family's start time, whatever its type.
  const [parent] = of(family) ?? []
  const created = suffix === '_created' && parent ? { ...parent, type: 'gauge', unit: '' } : undefined
  return of(name)?.[0] ?? of(family)?.find(({ type }) => SUFFIXES[type]?.includes(suffix)) ?? created
}

export async function flags(signal?: AbortSignal): Promise<Record<string, string>> {
  return (await fetchData<Record<string, string>>('api/v1/status/flags', { signal })).data
}
