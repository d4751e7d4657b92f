// Routing by the URL's query string. `view` selects the view, and the other parameters belong to it. Without `view` it
// is the Query view, so that links made for Prometheus work.
import type { ComponentChildren } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { base } from '../api/request'
import { hasScope, readScope, writeScope } from '../scope/scope'

const MOVED = 'm3ring:moved'

/** The last parameters of each view, so that the menu leads back to what was there. */
const lastOf = new Map<string, URLSearchParams>()

function viewOf(params: URLSearchParams): string {
  return params.get('view') ?? 'query'
}

function read(): URLSearchParams {
  const params = new URLSearchParams(location.search)
  lastOf.set(viewOf(params), params)
  return params
}

/** The address with these parameters, as a relative URL. The scope carries over between views that have one. */
export function href(params: URLSearchParams, scope = readScope()): string {
  const keepsScope = hasScope(viewOf(new URLSearchParams(location.search))) && hasScope(viewOf(params))
  const all = keepsScope ? writeScope(params, scope) : params

  // These characters are valid in a query string, and easier to read unescaped.
  const text = all.toString().replace(/%(3A|2C|2F|40)/g, (code) => decodeURIComponent(code))
  return text === '' ? '.' : `?${text}`
}

/** Navigates to these parameters, adding a history entry unless `replace` is set. */
export function go(params: URLSearchParams, { replace = false, scope = readScope() } = {}): void {
  const to = href(params, scope)
  if (to === location.search || (to === '.' && location.search === '')) return
  if (replace) history.replaceState(null, '', to)
  else history.pushState(null, '', to)
  dispatchEvent(new Event(MOVED))
}

/** Replaces the address that the page was loaded from by the UI's base with these parameters, before the first render. */
export function arriveAt(params: URLSearchParams): void {
  history.replaceState(null, '', new URL(href(params), base()))
}

/** Parameters of another view, for `go` and `Link`. */
export function paramsOf(view: string, params: Record<string, string> = {}): URLSearchParams {
  return new URLSearchParams(view === 'query' ? params : { view, ...params })
}

export interface Route {
  view: string
  params: URLSearchParams
  /** The last parameters of a view, or its defaults. */
  last: (view: string) => URLSearchParams
}

/** The current route. */
export function useRoute(): Route {
  const [params, setParams] = useState(read)
  useEffect(() => {
    const moved = () => setParams(read())
    addEventListener('popstate', moved)
    addEventListener(MOVED, moved)
    return () => {
      removeEventListener('popstate', moved)
      removeEventListener(MOVED, moved)
    }
  }, [])
  return { view: viewOf(params), params, last: (view) => lastOf.get(view) ?? paramsOf(view) }
}

interface LinkProps {
  params: URLSearchParams
  current?: boolean
  title?: string
  children: ComponentChildren
}

/** A link within the UI, without a reload. Clicks with a modifier key keep their usual meaning. */
export function Link({ params, current = false, title, children }: LinkProps) {
  const follow = (event: MouseEvent) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return
    event.preventDefault()
    go(params)
  }
  return (
    <a href={href(params)} title={title} aria-current={current ? 'page' : undefined} onClick={follow}>
      {children}
    </a>
  )
}
