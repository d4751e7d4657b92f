// The namespace and the tenant that the Query and Explore views read. The URL has all that a request needs, so a
// shared link never shows other series while the choices load.
import type { Options } from '../api/request'
import { labelName, matcher } from '../explore/selector'

/** The tenant of series without the tenant label. */
export const ANONYMOUS = 'anonymous'
/** The storage of the unaggregated namespace. */
export const RAW = 'raw'

export interface Scope {
  /** `RAW` or a storage policy, as in `5m:1y`. If it is empty, the node chooses. */
  storage: string
  /** The tenant label and its value, as in `team=shop`. Empty is all tenants. */
  tenant: string
}

export function hasScope(view: string): boolean {
  return view === 'query' || view === 'explore'
}

export function readScope(params = new URLSearchParams(location.search)): Scope {
  return { storage: params.get('scope.storage') ?? '', tenant: params.get('scope.tenant') ?? '' }
}

export function writeScope(params: URLSearchParams, scope: Scope): URLSearchParams {
  const next = new URLSearchParams(params)
  for (const key of ['storage', 'tenant'] as const) {
    if (scope[key] === '') next.delete(`scope.${key}`)
    else next.set(`scope.${key}`, scope[key])
  }
  return next
}

export function tenantMatcher(label: string, tenant: string): string {
  return tenant === ANONYMOUS ? `${labelName(label)}=~"|${ANONYMOUS}"` : matcher(label, tenant)
}

/** M3's headers that select a namespace. */
export function storageHeaders(storage: string): Record<string, string> {
  if (storage === '') return {}
  if (storage === RAW) return { 'M3-Metrics-Type': 'unaggregated' }
  return { 'M3-Metrics-Type': 'aggregated', 'M3-Storage-Policy': storage }
}

/** Restricts a request. Unlike `X-Scope-OrgID`, a filter needs no setting and takes any name. */
export function scoped(options: Options, { storage, tenant } = readScope()): Options {
  const [label = '', ...value] = tenant.split('=')
  const filter = tenant === '' ? undefined : `{${tenantMatcher(label, value.join('='))}}`
  return {
    ...options,
    params: { ...options.params, 'extra_filters[]': filter },
    headers: { ...options.headers, ...storageHeaders(storage) },
  }
}
