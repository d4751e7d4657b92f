// The elections of HA pairs. Times are Unix seconds.
import { fetchData } from './request'

/** The sample times for which a replica is elected. */
export interface Term {
  replica: string
  from: number
  until: number
}

export interface Pair {
  labels: Record<string, string>
  elected: string
  renewedAt: number
  /** How far the elected replica's clock seems to be ahead; negative if behind. */
  clockOffsetSeconds: number
  /** In order of time. */
  terms: Term[]
}

export interface HaStatus {
  enabled: boolean
  clusterLabels: string[]
  replicaLabels: string[]
  failoverTimeoutSeconds: number
  storeAvailable: boolean
  deduplicatedSamples: number
  unpairedSamples: number
  pairs: Pair[]
}

export async function haStatus(signal?: AbortSignal): Promise<HaStatus> {
  return (await fetchData<HaStatus>('api/v1/status/ha', { signal })).data
}
