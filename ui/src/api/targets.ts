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
