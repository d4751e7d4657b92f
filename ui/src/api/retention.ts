// The dry run of retention rules.
import { fetchData } from './request'

export interface RetentionRule {
  selector: string
  keep: string
  then: string[]
}

/** The stored series that get one retention. Bytes are those of all replicas. */
export interface RetentionUsage {
  series: number
  bytes: number
  hiddenBytes: number
  newlyHiddenBytes: number
  restoredBytes: number
}

export interface RetentionRun {
  rules: (RetentionUsage & RetentionRule)[]
  tenants: (RetentionUsage & { tenant: string; keep: string })[]
  namespace: RetentionUsage & { name: string; keep: string }
  total: RetentionUsage
  inForce: boolean
  needsForce: boolean
  warnings: string[]
}

/** `text` is YAML. If it is empty, the node tries its configured rules. */
export async function tryRetention(text: string, signal?: AbortSignal): Promise<RetentionRun> {
  return (await fetchData<RetentionRun>('api/v1/retention/dry-run', { method: 'POST', text, signal })).data
}
