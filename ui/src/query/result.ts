// Fetches a panel's result and measures how long that takes.
import type { Columns } from '../api/columns'
import { render } from '../api/graphite'
import {
  type RangeSeries,
  type Result,
  type SeriesExemplars,
  formatQuery,
  queryExemplars,
  queryInstant,
} from '../api/query'
import { queryRange } from '../api/range'
import { type ApiResponse, ApiError } from '../api/request'
import { columnsOf } from './graphite/columns'
import type { Panel } from './state'
import { rangeSelectorsOf } from './subexpressions'
import { autoStep, exactGrid, formatDuration, grid } from './time'

/** Series are limited so that a result has about this many values, unless the user loads all. */
const NUMBERS_MAX = 500_000
const SERIES_MIN = 500
const ROWS_MAX = 10_000
/** The scrape interval that is assumed to estimate how many raw series fit into `NUMBERS_MAX`. */
const SCRAPE_MS = 15_000

interface Measured {
  warnings: string[]
  infos: string[]
  trace?: unknown
  /** Milliseconds from the request to the parsed response. */
  took: number
  /** There are more series than were loaded. */
  cut: boolean
}

export interface GraphResult extends Measured {
  columns: Columns
  shown: { from: number; to: number }
  /** Milliseconds. */
  step: number
  exemplars: SeriesExemplars[]
}

export interface TableResult extends Measured {
  result: Result
}

export interface RawResult extends Measured {
  selectors: string[]
  series: RangeSeries[]
}

const TRUNCATED = 'results truncated due to limit'

async function measure<T>(load: () => Promise<ApiResponse<T>>): Promise<Measured & { data: T }> {
  const began = performance.now()
  const { data, warnings, infos, trace } = await load()
  return {
    ...{ data, infos, trace },
    warnings: warnings.filter((warning) => warning !== TRUNCATED),
    cut: warnings.includes(TRUNCATED),
    took: performance.now() - began,
  }
}

export interface ResultRequest {
  panel: Panel
  now: number
  /** Pixels. */
  width: number
  all: boolean
}

/** The step of a panel's graph and its first and last time, in milliseconds. */
export function gridOf({ span, step: chosen }: Panel, now: number, width: number) {
  const step = chosen ?? autoStep(span.range, width)
  // Rounding lets a refresh use the query cache. But it hides up to one step of the newest data.
  const isRounded = chosen === null && span.end === null
  return { step, ...(isRounded ? grid : exactGrid)(span, step, now) }
}

export async function fetchGraph({ panel, now, width, all }: ResultRequest, signal: AbortSignal): Promise<GraphResult> {
  const { expr: query, span, trace } = panel
  const { start, end, step } = gridOf(panel, now, width)
  const to = span.end ?? now
  const limit = all ? {} : { limit: Math.max(SERIES_MIN, Math.floor(NUMBERS_MAX / ((end - start) / step + 1))) }
  const times = { start: start / 1000, end: end / 1000 }
  const [{ data: columns, ...rest }, exemplars] = await Promise.all([
    measure(() => queryRange({ query, ...times, step: step / 1000, trace, ...limit }, signal)),
    // A graph without its exemplars is better than none.
    panel.exemplars ? queryExemplars({ query, ...times }, signal).catch(() => []) : [],
  ])
  return { ...rest, columns, exemplars, step, shown: { from: to - span.range, to } }
}

/** The panel's step only limits the number of points: Graphite's series have their own steps. */
export async function fetchGraphite(request: ResultRequest, signal: AbortSignal): Promise<GraphResult> {
  const { panel, now, width, all } = request
  const { expr, span } = panel
  const to = span.end ?? now
  const [from, until] = [Math.floor((to - span.range) / 1000), Math.ceil(to / 1000)]
  const maxDataPoints = Math.ceil(((until - from) * 1000) / gridOf(panel, now, width).step) + 1
  const limit = all ? Infinity : Math.max(SERIES_MIN, Math.floor(NUMBERS_MAX / maxDataPoints))
  const load = (target: string) => render({ target, from, until, maxDataPoints }, signal)
  const { data, ...rest } = await measure(async () => {
    // A pipe leaves the positions of errors as they are. But their text would mention it, so ask again without it.
    const target = all ? expr : `${expr} | limit(${limit + 1})`
    const { series, limited } = await load(target).catch((error: unknown) => {
      if (error instanceof ApiError && error.message.includes(' at character ')) return load(expr)
      throw error
    })
    const warnings = limited === null ? [] : [`The result is partial: ${limited}`]
    return { data: series, warnings, infos: [] }
  })
  const columns = columnsOf(data.slice(0, limit), from, until)
  const shown = { from: to - span.range, to }
  return { ...rest, cut: data.length > limit, columns, exemplars: [], step: columns.step * 1000, shown }
}

export async function fetchTable({ panel, now, all }: ResultRequest, signal: AbortSignal): Promise<TableResult> {
  const { expr: query, span, trace } = panel
  const limit = all ? {} : { limit: ROWS_MAX }
  const time = (span.end ?? now) / 1000
  const { data: result, ...rest } = await measure(() => queryInstant({ query, time, trace, signal, ...limit }))
  return { ...rest, result }
}

/** The stored samples of every selector in the expression, over the panel's range. */
export async function fetchRaw({ panel, now, all }: ResultRequest, signal: AbortSignal): Promise<RawResult> {
  const { expr, span } = panel
  // The selectors of an invalid expression may be valid: have the node report the error.
  await formatQuery(expr, signal)
  const selectors = rangeSelectorsOf(expr, formatDuration(span.range))
  const limit = all ? {} : { limit: Math.min(SERIES_MIN, Math.ceil((NUMBERS_MAX * SCRAPE_MS) / span.range)) }
  const time = (span.end ?? now) / 1000
  const results = await Promise.all(
    selectors.map((query) => measure(() => queryInstant({ query, time, signal, ...limit }))),
  )
  return {
    selectors,
    series: results.flatMap(({ data }) => (data.resultType === 'matrix' ? data.result : [])),
    warnings: [...new Set(results.flatMap(({ warnings }) => warnings))],
    infos: [],
    cut: results.some(({ cut }) => cut),
    took: Math.max(0, ...results.map(({ took }) => took)),
  }
}
