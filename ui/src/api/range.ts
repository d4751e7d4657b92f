// Range queries, which a web worker sends and converts to columns.
import { scoped } from '../scope/scope'
import type { Columns } from './columns'
import type { Reply, Request } from './range.worker'
import { type ApiResponse, ApiError, base } from './request'

interface PendingQuery {
  resolve: (response: ApiResponse<Columns>) => void
  reject: (error: unknown) => void
}

const pending = new Map<number, PendingQuery>()
// Started at load, so that the first query does not wait for it.
let worker: Worker | null = start()
let last = 0

function start(): Worker {
  const started = new Worker(new URL('./range.worker.ts', import.meta.url), { type: 'module' })
  started.addEventListener('message', ({ data }: MessageEvent<Reply>) => {
    const one = pending.get(data.id)
    pending.delete(data.id)
    if ('response' in data) one?.resolve(data.response)
    else if (data.error) one?.reject(new ApiError(data.error.kind, data.error.message, data.error.status))
  })
  started.addEventListener('error', (event) => {
    // The worker ran out of memory or failed to load. The next query starts another one.
    worker = null
    const error = new ApiError('browser', event.message || 'The result is too large.', 0)
    for (const one of pending.values()) one.reject(error)
    pending.clear()
  })
  return started
}

export interface RangeQuery {
  query: string
  /** Seconds. */
  start: number
  end: number
  step: number
  /** The maximum number of series in the result. */
  limit?: number
  trace?: boolean
}

/** Runs a range query. Aborting the signal also cancels the query on the node. */
export function queryRange({ trace, ...query }: RangeQuery, signal: AbortSignal): Promise<ApiResponse<Columns>> {
  worker ??= start()
  const to = worker
  const id = ++last
  const steps = Math.floor((query.end - query.start) / query.step + 1e-6) + 1
  return new Promise((resolve, reject) => {
    pending.set(id, { resolve, reject })
    signal.addEventListener('abort', () => {
      if (!pending.delete(id)) return
      to.postMessage({ cancel: id })
      reject(new DOMException('aborted', 'AbortError'))
    })
    to.postMessage({
      id,
      at: base().href,
      options: scoped({ method: 'POST', params: { ...query, trace: trace ? 1 : undefined } }),
      grid: { start: query.start, step: query.step, steps },
    } satisfies Request)
  })
}
