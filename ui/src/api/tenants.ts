// The usage and the limits of tenants.
import { fetchData } from './request'

/** Numbers by the keys of the overrides file. Durations are in seconds. */
export type ByLimit = Readonly<Record<string, number>>

export interface Tenant {
  tenant: string
  enforced: boolean
  activeSeries: number
  samplesPerSecond: number
  storedBytes: number
  querySeconds: number
  limits: ByLimit
  usage: ByLimit
  /** Counts of what was beyond each limit. */
  exceeded: ByLimit
  largestMetrics: { name: string; series: number }[]
  notes: string[]
}

export interface Tenancy {
  enabled: true
  label: string
  header: boolean
  node: string
  activeWindowSeconds: number
  warnings: string[]
  tenants: Tenant[]
  /** These two are missing for a user who is restricted to tenants. */
  problems?: string[]
  defaults?: ByLimit
}

export type TenantsStatus = Tenancy | { enabled: false }

/** One tenant, or all that the user may see. `limit` is the number of largest metrics of each. */
export async function tenantsStatus(tenant: string | undefined, limit: number, signal?: AbortSignal): Promise<TenantsStatus> {
  return (await fetchData<TenantsStatus>('api/v1/status/tenants', { params: { tenant, limit }, signal })).data
}

/** The values of the tenant label, whichever tenant is selected. */
export async function tenantNames(label: string, limit: number, signal?: AbortSignal): Promise<string[]> {
  const path = `api/v1/label/${encodeURIComponent(label)}/values`
  return (await fetchData<string[]>(path, { params: { limit }, signal })).data
}
