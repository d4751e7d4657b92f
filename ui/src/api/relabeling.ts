// Relabeling: the rules in force, and dry runs.
import { fetchData } from './request'

type Series = Readonly<Record<string, string>>

export interface RelabelingStatus {
  file: string | null
  /** The content of the file from which the rules in force were read. */
  text: string
  rules: number
  /** Why the file as it is now was rejected. */
  error: string | null
  samplesDropped: number
  seriesMerged: number
  lastMerge: { series: Series; stored: Series } | null
}

export async function relabelingStatus(signal?: AbortSignal): Promise<RelabelingStatus> {
  return (await fetchData<RelabelingStatus>('api/v1/status/relabeling', { signal })).data
}

/** What one rule, numbered from 1, does to a series. */
export interface Step {
  rule: number
  action: string
  set: Series
  removed: string[]
  drops: boolean
}

export interface RelabelingRun {
  unchanged: number
  changed: number
  dropped: number
  rejected: number
  merged: number
  isComplete: boolean
  areExamplesCut: boolean
  examples: { series: Series; result: string; stored: Series | null; error: string | null; steps: Step[] }[]
  merges: { stored: Series; series: Series[] }[]
}

/** `rules` is YAML, `series` has a series on each line, and `selector` selects stored ones. */
export async function tryRelabeling(rules: string, series: string, selector: string): Promise<RelabelingRun> {
  const params = { rules, series, 'match[]': selector === '' ? undefined : selector }
  return (await fetchData<RelabelingRun>('api/v1/relabel/dry-run', { method: 'POST', params })).data
}
