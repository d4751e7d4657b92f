// Graphite's endpoints. Those at the root are used, since the ones under /api/v1/graphite round values as M3 does.
import { scoped } from '../scope/scope'
import { fetchJson, send } from './request'

export interface GraphiteSeries {
  target: string
  tags: Record<string, string>
  datapoints: [value: number | null, seconds: number][]
  step_size_ms: number
}

export interface RenderQuery {
  target: string
  /** Seconds. */
  from: number
  until: number
  maxDataPoints: number
}

/** `limited` says why the result is partial, if it is. */
export async function render(query: RenderQuery, signal: AbortSignal) {
  const response = await send('render', scoped({ method: 'POST', params: { ...query, format: 'json' }, signal }))
  return { series: (await response.json()) as GraphiteSeries[], limited: response.headers.get('M3-Results-Limited') }
}

export interface PathNode {
  text: string
  leaf: 0 | 1
}

/** The last nodes of the paths that match a glob. */
export function findNodes(query: string, signal?: AbortSignal): Promise<PathNode[]> {
  return fetchJson('metrics/find', scoped({ method: 'POST', params: { query }, signal }))
}

export interface GraphiteFunction {
  name: string
  /** The signature. */
  function: string
  description: string
}

export async function graphiteFunctions(): Promise<GraphiteFunction[]> {
  return Object.values(await fetchJson<Record<string, GraphiteFunction>>('functions'))
}
