// The scrape targets of all nodes.
import type { Labels } from './query'
import { type ApiResponse, fetchData } from './request'

export interface DroppedTarget {
  scrapePool: string
  discoveredLabels: Labels
}

export interface Target extends DroppedTarget {
  labels: Labels
  scrapeUrl: string
  /** The address for a browser. */
  globalUrl: string
  health: 'up' | 'down' | 'unknown'
  lastError: string
  lastWriteError: string
  lastScrape: string
  lastScrapeDuration: number
  scrapeInterval: string
  scrapeTimeout: string
  owner: string | null
  /** The node that sends the requests, if the owner does not reach the target. */
  through: string | null
}

export interface Targets {
  activeTargets: Target[]
  droppedTargets: DroppedTarget[]
  /** It has every job. */
  droppedTargetCounts: Record<string, number>
}

export function targets(signal: AbortSignal): Promise<ApiResponse<Targets>> {
  return fetchData<Targets>('api/v1/targets', { signal })
}

/** An entry of `relabel_configs`, with its defaults filled in. */
export interface RelabelRule {
  action: string
  source_labels?: string[] | null
  separator: string
  regex?: string
  modulus?: number
  target_label?: string
  replacement: string
}

export interface RelabelStep {
  rule: RelabelRule
  /** The labels after the rule. Empty from the rule on that drops the target. */
  output: Labels
  keep: boolean
}

/** Applies the job's rules to the discovered labels, one by one. */
export async function relabelSteps(target: DroppedTarget, signal: AbortSignal): Promise<RelabelStep[]> {
  const params = { scrapePool: target.scrapePool, labels: JSON.stringify(target.discoveredLabels) }
  return (await fetchData<{ steps: RelabelStep[] }>('api/v1/targets/relabel_steps', { params, signal })).data.steps
}
