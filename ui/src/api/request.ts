// HTTP requests to the node. Every endpoint has a function in this directory that uses one of these.

/** An error response of the API; `kind` is Prometheus' `errorType`. */
export class ApiError extends Error {
  override readonly name = 'ApiError'
  readonly kind: string
  readonly status: number
  constructor(kind: string, message: string, status: number) {
    super(message)
    this.kind = kind
    this.status = status
  }
}

export function isForbidden(error: unknown): boolean {
  return error instanceof ApiError && error.status === 403
}

/** A response in Prometheus' format. */
export interface ApiResponse<T> {
  data: T
  warnings: string[]
  infos: string[]
  /** The query trace, with `trace=1`. */
  trace?: unknown
}

export type Params = Record<string, string | number | boolean | readonly string[] | undefined>

export interface Options {
  method?: 'GET' | 'POST' | 'PUT' | 'DELETE'
  /** Sent in the URL, or as a form with POST. Undefined values are omitted. */
  params?: Params
  /** Sent as JSON instead of a form. */
  json?: unknown
  /** Sent as the body, unchanged. */
  text?: string
  headers?: Record<string, string>
  signal?: AbortSignal | undefined
  /** The API's base URL; by default the UI's. */
  at?: string | URL
}

/** The UI's base URL, which also works below a path prefix and from Prometheus' pages, such as `/graph`. */
export function base(): URL {
  return new URL('.', location.href)
}

function encode(params: Params): URLSearchParams {
  const pairs = Object.entries(params).flatMap(([name, value]) => {
    if (value === undefined) return []
    if (typeof value === 'object') return value.map((one) => [name, one])
    return [[name, String(value)]]
  })
  return new URLSearchParams(pairs)
}

/** Whether the UI aborted the request itself, which is not an error to show. */
export function isAborted(error: unknown): boolean {
  return error instanceof DOMException && error.name === 'AbortError'
}

/** Sends a request to `path`, which has no leading slash. Throws `ApiError` unless it succeeds. */
export async function send(path: string, options: Options = {}): Promise<Response> {
  const { method = 'GET', params = {}, json, text, signal, at = base() } = options
  const url = new URL(path, at)
  const headers = { Accept: 'application/json', ...options.headers }
  const init: RequestInit = { method, headers, signal: signal ?? null }
  const form = method === 'POST' && json === undefined && text === undefined
  if (form) init.body = encode(params)
  else url.search = encode(params).toString()
  if (text !== undefined) init.body = text
  if (json !== undefined) {
    init.body = JSON.stringify(json)
    init.headers = { ...headers, 'Content-Type': 'application/json' }
  }
  let response
  try {
    response = await fetch(url, init)
  } catch (error) {
    if (isAborted(error)) throw error
    throw new ApiError('unreachable', `The node at ${url.host} is unreachable.`, 0)
  }
  if (!response.ok) throw await errorOf(response)
  return response
}

async function errorOf(response: Response): Promise<ApiError> {
  const text = await response.text()
  try {
    const body = JSON.parse(text) as { errorType?: string; error?: string }
    if (body.error) return new ApiError(body.errorType ?? `status ${response.status}`, body.error, response.status)
  } catch {
    // Not JSON: a proxy's error page, or plain text.
  }
  const short = text.length < 500 && !text.startsWith('<') ? text.trim() : ''
  return new ApiError(`status ${response.status}`, short || response.statusText, response.status)
}

/** Fetches the JSON of an endpoint that does not use Prometheus' format. */
export async function fetchJson<T>(path: string, options?: Options): Promise<T> {
  return (await (await send(path, options)).json()) as T
}

/** Fetches data, warnings and infos from an endpoint in Prometheus' format. */
export async function fetchData<T>(path: string, options?: Options): Promise<ApiResponse<T>> {
  const body = await fetchJson<Partial<ApiResponse<T>> & { data: T }>(path, options)
  return { ...body, warnings: body.warnings ?? [], infos: body.infos ?? [] }
}
