// Derives the node's status from `/metrics`, for users who lack permission for the status endpoint.
import type { NodeStatus } from '../api/node'
import { type Families, sumOf } from './exposition'

/** Counters of rejections, each with its description. */
const REJECTIONS: readonly (readonly [string, string])[] = [
  ['m3ring_samples_refused_total', 'samples too old or too far in the future'],
  ['m3ring_samples_exhausted_total', 'samples over a limit'],
  ['m3ring_disk_full_refused_total', 'writes while the disk was full'],
  ['m3ring_memory_refused_total', 'requests over the memory limit'],
  ['m3ring_query_limit_refused_total', 'queries over a limit'],
  ['m3ring_exemplars_refused_total', 'exemplars'],
  ['m3ring_lines_malformed_total', 'malformed carbon or StatsD lines'],
  ['m3ring_lines_lost_total', 'carbon or StatsD samples'],
  ['m3ring_http_connections_refused_total', 'connections over the limit'],
  ['m3ring_http_bad_requests_total', 'malformed HTTP requests'],
]

export function statusOfMetrics(families: Families, nowMs: number): NodeStatus {
  const sum = (name: string, labels?: Record<string, string>) => sumOf(families, name, labels) ?? 0
  const namespaces = (families.get('m3ring_series') ?? []).map(({ labels, value }) => ({
    name: labels.namespace ?? '',
    ...{ resolution: null, retention: null, blockSize: null, oldestSample: null, aggregated: false },
    series: value,
    bytes: sum('m3ring_block_bytes', labels),
  }))
  const causes = REJECTIONS.map(([name, cause]) => ({ cause, count: sum(name), recent: [] }))
  const hidden = (families.get('m3ring_hidden_bytes') ?? []).filter(({ value }) => value > 0)
  return {
    now: nowMs,
    version: families.get('coordinator_build_information')?.[0]?.labels.build_version ?? '',
    uptimeSeconds: sum('m3ring_uptime_seconds'),
    cores: sum('m3ring_cores'),
    namespaces,
    disk: {
      dir: '',
      total: sum('m3ring_disk_total_bytes'),
      free: sum('m3ring_disk_free_bytes'),
      data: sum('m3ring_block_bytes'),
    },
    memory: { limit: sum('m3ring_memory_limit_bytes'), resident: sum('process_resident_memory_bytes'), promised: 0 },
    waiting: {
      flushBytes: null,
      windows: sum('m3ring_downsample_waiting_windows'),
      windowsBehindSeconds: sum('m3ring_downsample_waiting_seconds'),
      deleted: hidden.map(({ labels, value }) => ({
        what: `${labels.namespace ?? ''}: ${labels.reason ?? ''}`,
        bytes: value,
        freedAt: null,
      })),
    },
    refusals: [{ causes: causes.filter(({ count }) => count > 0) }],
    problems: [],
  }
}
