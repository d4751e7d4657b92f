// Endpoints for the node's status, its queries and its rules.
import { storageHeaders } from '../scope/scope'
import { type ApiResponse, fetchData, fetchJson, send } from './request'
import type { RetentionRule } from './retention'

export interface Namespace {
  name: string
  /** Seconds between samples; 0 for raw samples. */
  resolution: number | null
  /** Seconds; `null` is unlimited. */
  retention: number | null
  blockSize: number | null
  series: number
  bytes: number
  /** Milliseconds since the epoch. */
  oldestSample: number | null
  aggregated: boolean
}

/** The writes that were rejected for one cause. */
export interface Rejection {
  cause: string
  count: number
  /** The last errors, newest first; `at` is in milliseconds since the epoch. */
  recent: { at: number; text: string; client: string }[]
}

export interface Deleted {
  what: string
  bytes: number
  /** When the data is removed permanently, in milliseconds since the epoch. */
  freedAt: number | null
}

/** Sizes are in bytes, durations in seconds, and times in milliseconds since the epoch. */
export interface NodeStatus {
  /** The host ID in a cluster, otherwise the host name. */
  id?: string | null
  now: number
  version: string
  uptimeSeconds: number
  cores: number
  namespaces: Namespace[]
  /** The rules in force. The metrics do not have them. */
  retentionRules?: RetentionRule[]
  /** `data` is the size of all block files. The other sizes are missing if the system does not report them. */
  disk: { dir: string; total?: number; free?: number; data: number; commitLog?: number }
  memory: { limit: number; resident: number; promised: number }
  waiting: { flushBytes: number | null; windows: number; windowsBehindSeconds: number; deleted: Deleted[] }
  /** Rejected writes by HTTP status. */
  refusals: { status?: number; causes: Rejection[] }[]
  /** Mistakes in the set-up that change results. */
  problems: string[]
}

export async function nodeStatus(signal?: AbortSignal): Promise<NodeStatus> {
  return (await fetchData<NodeStatus>('api/v1/status/node', { signal })).data
}

/** The loaded configuration, as YAML. */
export async function configuration(signal?: AbortSignal): Promise<string> {
  return (await fetchData<{ yaml: string }>('api/v1/status/config', { signal })).data.yaml
}

export interface ReadyNamespace {
  id: string
  /** The durations are as Go writes them. */
  attributes: { metricsType: 'aggregated' | 'unaggregated'; resolution: string; retention: string }
}

/** The namespaces, from the one list that tenants may read too. */
export async function readyNamespaces(signal?: AbortSignal): Promise<ReadyNamespace[]> {
  const ready = await fetchJson<{ readyReads?: ReadyNamespace[] }>('ready', { params: { writes: false }, signal })
  return ready.readyReads ?? []
}

/** A block file. Times are in milliseconds since the epoch. */
export interface Block {
  minTime: number
  maxTime: number
  stats: { numBytes: number }
}

export async function blocks(storage: string, signal?: AbortSignal): Promise<Block[]> {
  const options = { headers: storageHeaders(storage), signal }
  return (await fetchData<{ blocks: Block[] }>('api/v1/status/tsdb/blocks', options)).data.blocks
}

/** The node's own metrics, as text. */
export async function nodeMetrics(signal?: AbortSignal): Promise<string> {
  return (await send('metrics', { signal })).text()
}

export interface ActiveQuery {
  id: string
  query: string
  /** As in `1.204s`. */
  duration: string
  remote_addr: string
  /** Milliseconds, all three. */
  start: number
  end: number
  step: number
  /** Details from the client's headers, such as a dashboard's id. */
  [detail: string]: string | number
}

export async function activeQueries(signal?: AbortSignal): Promise<ActiveQuery[]> {
  return (await fetchData<ActiveQuery[]>('api/v1/status/active_queries', { signal })).data
}

export async function cancelQuery(id: string): Promise<void> {
  await send('api/v1/admin/queries/cancel', { method: 'POST', params: { id } })
}

export interface TopQuery {
  query: string
  timeRangeSeconds: number
  count: number
  avgDurationSeconds?: number
  sumDurationSeconds?: number
  avgMemoryBytes?: number
}

/** The most expensive recent queries, ranked in several ways. */
export interface TopQueries {
  topByCount: TopQuery[]
  topByAvgDuration: TopQuery[]
  topBySumDuration: TopQuery[]
  topByAvgMemoryUsage: TopQuery[]
}

export function topQueries(limit: number, signal?: AbortSignal): Promise<TopQueries> {
  return fetchJson<TopQueries>('api/v1/status/top_queries', { params: { topN: limit }, signal })
}

type Series = Readonly<Record<string, string>>

/** What the rules do to one series. */
export interface Explanation {
  originalStored: boolean
  originalDroppedBy: string | null
  /** All rules; `reason` says why one does not match. */
  rules: { kind: string; name: string; filter: string; matches: boolean; reason: string | null }[]
  outputs: { rule: { kind: string; name: string } | null; storagePolicy: string; stored: Series[] }[]
  storedIn: { namespace: string | null; storagePolicy: string | null; rule: string | null }[]
  problems: string[]
}

export async function explainRules(series: string, signal?: AbortSignal): Promise<Explanation> {
  return (await fetchData<Explanation>('api/v1/rules/explain', { params: { 'match[]': series }, signal })).data
}

/** The effect that rules would have on the existing series. */
export interface DryRun {
  seriesMatched: number
  seriesResulting: number
  originalsDropped: number
  isComplete: boolean
  examples: { series: Series; stored: { storagePolicy: string; labels: Series }[] }[]
  problems: string[]
}

/** `rules` is YAML as in the configuration, or R2's JSON. */
export async function tryRules(rules: string): Promise<DryRun> {
  const response = await send('api/v1/rules/dry-run', { method: 'POST', text: rules })
  return ((await response.json()) as ApiResponse<DryRun>).data
}
