// Times and durations in milliseconds: parsing, formatting, a graph's time range and its step.

const UNITS: readonly [name: string, ms: number][] = [
  ['y', 365 * 86_400_000],
  ['w', 7 * 86_400_000],
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1000],
  ['ms', 1],
]

const UNIT_MS = new Map(UNITS)

/** Parses Prometheus durations (`1h30m`) and plain seconds. Null for invalid, empty and zero durations. */
export function parseDuration(text: string): number | null {
  const trimmed = text.trim()
  if (/^\d+(\.\d+)?$/.test(trimmed)) return Math.round(Number(trimmed) * 1000) || null
  if (!/^(\d+(\.\d+)?(ms|[ywdhms]))+$/.test(trimmed)) return null
  let total = 0
  for (const [, count, unit] of trimmed.matchAll(/(\d+(?:\.\d+)?)(ms|[ywdhms])/g)) {
    total += Number(count) * (UNIT_MS.get(unit ?? '') ?? 0)
  }
  return Math.round(total) || null
}

/** The inverse of `parseDuration`. Weeks and years only without a remainder: `8d` is easier to read than `1w1d`. */
export function formatDuration(ms: number): string {
  let rest = Math.round(ms)
  if (rest <= 0) return '0s'
  for (const [name, size] of UNITS.slice(0, 2)) if (rest % size === 0) return `${rest / size}${name}`
  let text = ''
  for (const [name, size] of UNITS.slice(2)) {
    const count = Math.floor(rest / size)
    if (count > 0) text += `${count}${name}`
    rest -= count * size
  }
  return text
}

/** Formats a time for the URL: UTC as in Prometheus, with a fraction only if there is one. */
export function formatMoment(ms: number): string {
  return new Date(ms)
    .toISOString()
    .replace('T', ' ')
    .replace(/(\.000)?Z$/, '')
}

/** Parses a date and time, in UTC unless it has a zone, or Unix seconds. Null if it is invalid. */
export function parseMoment(text: string): number | null {
  const trimmed = text.trim()
  if (/^\d{9,11}(\.\d+)?$/.test(trimmed)) return Math.round(Number(trimmed) * 1000)
  const parts = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:?\d\d)?)?$/.exec(trimmed)
  if (!parts) return null
  const ms = Date.parse(`${parts[1]}T${parts[2] ?? '00:00'}${parts[3] ?? 'Z'}`)
  return Number.isNaN(ms) ? null : ms
}

/** A graph's time range: `range` up to `end`, or up to now if that is null. */
export interface Span {
  range: number
  end: number | null
}

export const RANGE_MIN = 1000
export const RANGE_MAX = 100 * 365 * 86_400_000

const RANGES = ['1m', '5m', '15m', '30m', '1h', '3h', '6h', '12h', '1d', '2d', '1w', '2w', '4w', '12w', '1y', '2y'].map(
  (text) => parseDuration(text) ?? 0,
)

/** The next longer or shorter preset range. */
export function nextRange(range: number, longer: boolean): number {
  if (longer) return RANGES.find((one) => one > range) ?? range
  return RANGES.findLast((one) => one < range) ?? range
}

const whole = (ms: number) => Math.round(ms / 1000) * 1000

/**
 * The span between two times; it follows the present if it reaches it. Rounded to seconds for a readable URL, unless it
 * is very short.
 */
export function between(start: number, end: number, now: number): Span {
  const [from, to] = start <= end ? [start, end] : [end, start]
  if (to - from < 5 * RANGE_MIN) return { range: Math.max(RANGE_MIN, Math.round(to - from)), end: Math.round(to) }
  return { range: whole(to) - whole(from), end: to >= now ? null : whole(to) }
}

/** Pans by a fraction of the range; a span that reaches the present follows it again. */
export function pan({ range, end }: Span, part: number, now: number): Span {
  const to = whole((end ?? now) + range * part)
  return { range, end: part > 0 && to >= now ? null : to }
}

/** Doubles the range around its middle, but not beyond now. */
export function zoomOut({ range, end }: Span, now: number): Span {
  const wide = Math.min(range * 2, RANGE_MAX)
  if (end === null) return { range: wide, end }
  const to = whole(end + (wide - range) / 2)
  return { range: wide, end: to >= now ? null : to }
}

/** Steps that divide minutes, hours and days. */
const STEPS = [
  ...[0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 15, 20, 30],
  ...[1, 2, 5, 10, 15, 20, 30].map((minutes) => minutes * 60),
  ...[1, 2, 3, 4, 6, 12].map((hours) => hours * 3600),
  ...[1, 2, 7, 14, 28].map((days) => days * 86_400),
].map((seconds) => seconds * 1000)

const PIXELS_PER_POINT = 2
const POINTS_MIN = 100
/** The API allows 11,000 points per series. */
export const POINTS_MAX = 10_000

/** The step that gives a graph of this width a point for every few pixels. */
export function autoStep(range: number, width: number): number {
  const points = Math.min(POINTS_MAX, Math.max(POINTS_MIN, width / PIXELS_PER_POINT))
  const step = range / points
  return STEPS.find((one) => one >= step) ?? Math.ceil(step / 86_400_000) * 86_400_000
}

/** The first and last time of a range query whose last point is at the end of the span. */
export function exactGrid({ range, end }: Span, step: number, now: number): { start: number; end: number } {
  const last = end ?? now
  // The length does not depend on the time, so that the node lists a query over 1h as that.
  return { start: last - Math.floor(range / step) * step, end: last }
}

/** The first and last time of a range query: multiples of the step, so that a refresh evaluates the same times. */
export function grid({ range, end }: Span, step: number, now: number): { start: number; end: number } {
  return exactGrid({ range, end: Math.floor((end ?? now) / step) * step }, step, now)
}
