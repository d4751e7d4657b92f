// Sends range queries and converts their results to columns, so that a large result does not block the UI.
import { type Columns, type Grid, toColumns } from './columns'
import type { RangeSeries } from './query'
import { ApiError, type ApiResponse, type Options, fetchData } from './request'

export interface Request {
  id: number
  /** The UI's base URL; a worker's own is that of its script. */
  at: string
  options: Options
  grid: Grid
}

export type Reply =
  | { id: number; response: ApiResponse<Columns> }
  | { id: number; error: { kind: string; message: string; status: number } | null }

const running = new Map<number, AbortController>()

async function response({ id, at, options, grid }: Request): Promise<void> {
  const controller = new AbortController()
  running.set(id, controller)
  try {
    const sent = { ...options, signal: controller.signal, at }
    const { data, ...rest } = await fetchData<{ result: RangeSeries[] }>('api/v1/query_range', sent)
    const columns = toColumns(data.result, grid)
    const buffers = [columns.values.buffer, ...(columns.heat ? [columns.heat.counts.buffer] : [])]
    postMessage({ id, response: { ...rest, data: columns } } satisfies Reply, { transfer: buffers })
  } catch (error) {
    const { kind, message, status } =
      error instanceof ApiError
        ? error
        : { kind: 'error', message: error instanceof Error ? error.message : '', status: 0 }
    postMessage({ id, error: { kind, message, status } } satisfies Reply)
  } finally {
    running.delete(id)
  }
}

addEventListener('message', ({ data }: MessageEvent<Request | { cancel: number }>) => {
  if ('cancel' in data) running.get(data.cancel)?.abort()
  else void response(data)
})
