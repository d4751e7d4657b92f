// Alerting and recording rules. Durations are in seconds, and times in RFC 3339.
import type { Labels, RangeSeries } from './query'
import type { RangeQuery } from './range'
import { type ApiResponse, fetchData } from './request'

export interface Alert {
  labels: Labels
  annotations: Labels
  state: 'pending' | 'firing'
  activeAt: string
  keepFiringSince?: string
  value: string
}

export interface Rule {
  type: 'alerting' | 'recording'
  name: string
  query: string
  labels: Labels
  health: 'ok' | 'err' | 'unknown'
  lastError?: string
  evaluationTime: number
  /** In the year 1 if there was none. */
  lastEvaluation: string
  /** Only alerting rules have the fields from here on. */
  state?: 'unknown' | 'inactive' | 'pending' | 'firing'
  /** The rule's `for`. */
  duration?: number
  keepFiringFor?: number
  annotations?: Labels
  alerts?: Alert[] | null
}

export interface Group {
  name: string
  file: string
  rules: Rule[]
  interval: number
  /** 0 is no limit. */
  limit: number
  evaluationTime: number
  /** Only in a cluster. */
  leader?: string
  tenant?: Labels
}

export type RulesResponse = ApiResponse<{ groups: Group[] }>

export function rulesWithAlerts(signal: AbortSignal): Promise<RulesResponse> {
  return fetchData('api/v1/rules', { signal })
}

export function rulesWithoutAlerts(signal: AbortSignal): Promise<RulesResponse> {
  return fetchData('api/v1/rules', { params: { exclude_alerts: true }, signal })
}

/** The URLs that this node sends alerts to, and those that relabeling drops. A tenant gets none. */
export async function alertmanagers(signal: AbortSignal): Promise<{ active: string[]; dropped: string[] }> {
  type Lists = Record<'activeAlertmanagers' | 'droppedAlertmanagers', { url: string }[]>
  const { data } = await fetchData<Lists>('api/v1/alertmanagers', { signal })
  return {
    active: data.activeAlertmanagers.map(({ url }) => url),
    dropped: data.droppedAlertmanagers.map(({ url }) => url),
  }
}

function restrictionTo(tenant: Labels): Record<string, string> {
  const match = Object.entries(tenant).map(([name, value]) => ({ name, type: 'EQUAL', value }))
  if (match.length === 0) return {}

  // Without `strip`, the result would lose the tenant's labels.
  const json = JSON.stringify({ match, strip: [] })
  // Browsers do not send headers as UTF-8.
  const ascii = json.replace(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
  return { 'M3-Restrict-By-Tags-JSON': ascii }
}

/** Evaluates as a rule of `tenant` does. In the columns of `queryRange` NaN is a gap, but it does raise an alert. */
export function queryAsRule(
  query: RangeQuery,
  tenant: Labels,
  signal: AbortSignal,
): Promise<ApiResponse<{ result: RangeSeries[] }>> {
  const params = { ...query, as_rule: true }
  return fetchData('api/v1/query_range', { method: 'POST', params, headers: restrictionTo(tenant), signal })
}
