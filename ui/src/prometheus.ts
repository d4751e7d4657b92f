// Links made for Prometheus 2 and 3. The node serves the UI under the names of their pages, and each has a view here.
import { paramsOf } from './ui/router'

/** `anchor` is the part after `#`, decoded. */
type Translate = (params: URLSearchParams, anchor: string) => URLSearchParams

/** Prometheus' health of a rule, as the states of the Rules view. */
const RULE_STATES = new Map([
  ['ok', ['firing', 'pending', 'inactive', 'ok']],
  ['err', ['failing']],
  ['unknown', ['unknown']],
])

function filtered(view: string, filters: Record<string, string | null | undefined>): URLSearchParams {
  const params = paramsOf(view)
  for (const [name, value] of Object.entries(filters)) if (value) params.set(name, value)
  return params
}

function targets(params: URLSearchParams, anchor: string, states: readonly string[]): URLSearchParams {
  // Prometheus 3 has the first form, and Prometheus 2 the others.
  const job = params.get('pool') ?? params.get('scrapePool') ?? /^pool-(.+)/.exec(anchor)?.[1]
  return filtered('targets', { job, search: params.get('search'), state: states.join() })
}

function discoveredStates(params: URLSearchParams): string[] {
  const states = params.getAll('state')
  if (states.includes('active') === states.includes('dropped')) return ['down', 'unknown', 'up', 'dropped']
  return states.includes('dropped') ? ['dropped'] : []
}

function rules(params: URLSearchParams, group: string): URLSearchParams {
  const states = params.getAll('health').flatMap((health) => RULE_STATES.get(health) ?? [])
  return filtered('rules', { search: params.get('search') ?? group, state: states.join() })
}

const PAGES = new Map<string, Translate>([
  // The Query view reads Prometheus' parameters itself.
  ['graph', (params) => params],
  ['query', (params) => params],
  ['alerts', (params) => filtered('alerts', { search: params.get('search'), state: params.getAll('state').join() })],
  ['rules', rules],
  ['targets', (params, anchor) => targets(params, anchor, params.getAll('health'))],
  ['service-discovery', (params, anchor) => targets(params, anchor, discoveredStates(params))],
  ['status', () => paramsOf('node')],
  ['config', () => paramsOf('node', { part: 'config' })],
  ['flags', (params) => filtered('node', { part: 'flags', search: params.get('search') })],
  ['alertmanager-discovery', () => paramsOf('node', { part: 'alertmanagers' })],
  ['tsdb-status', () => paramsOf('explore', { part: 'series' })],
])

function anchorOf({ hash }: URL): string {
  try {
    return decodeURIComponent(hash.slice(1))
  } catch {
    // A percent sign that escapes nothing.
    return hash.slice(1)
  }
}

/** The UI's own parameters for the address of a page of Prometheus, or undefined for any other address. */
export function paramsOfPrometheus(url: URL): URLSearchParams | undefined {
  // Only the last segment counts, because the UI may be below a path prefix.
  const translate = PAGES.get(url.pathname.slice(url.pathname.lastIndexOf('/') + 1))
  if (!translate) return undefined
  // Bookmarks such as `/graph?view=node` are the UI's own.
  return url.searchParams.has('view') ? url.searchParams : translate(url.searchParams, anchorOf(url))
}
