// The status of remotes and forwarding targets. Times are Unix seconds.
import { fetchData } from './request'

export interface LastError {
  lastError: string | null
  lastErrorAt: number | null
}

/** A site that queries fan out to. */
export interface Remote extends LastError {
  name: string
  url: string
  errorBehavior: 'fail' | 'warn'
  /** The values of a label, by its name. */
  owns: Record<string, string[]> | null
  /** The outcome of the last request; `unused` before the first. */
  state: 'up' | 'failing' | 'unused'
  requests: number
  failures: number
  receivedBytes: number
}

/** A receiver of forwarded samples. */
export interface Target extends LastError {
  name: string
  url: string
  selector: string | null
  lagSeconds: number | null
  samples: number
  rejectedSamples: number
  retries: number
}

export interface SitesStatus {
  remotes: Remote[]
  targets: Target[]
  problems: string[]
}

export async function sitesStatus(signal?: AbortSignal): Promise<SitesStatus> {
  return (await fetchData<SitesStatus>('api/v1/status/sites', { signal })).data
}
