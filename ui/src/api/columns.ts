// A range query's result as columns: one number per series and step, in one typed array. That takes a tenth of the
// JSON's memory, moves between threads without a copy, and can be drawn directly.
import type { Labels, NativeHistogram, RangeSeries } from './query'

export interface Grid {
  /** Seconds. */
  start: number
  step: number
  steps: number
}

/** The number of observations in each bucket at each step. */
export interface Heat {
  /** Lower and upper bound of each row. */
  rows: [lower: number, upper: number][]
  /** Row by row; NaN means no histogram at that step. */
  counts: Float64Array
}

export interface Columns extends Grid {
  labels: Labels[]
  /** Series by series; NaN is a gap. A native histogram is represented by its count. */
  values: Float64Array
  /** The number of samples in the result. */
  points: number
  /** Whether there are native histograms. */
  native: boolean
  /** The sum of all series if they are native or classic histograms, otherwise null. */
  heat: Heat | null
}

export function number(text: string): number {
  if (text === '+Inf') return Infinity
  if (text === '-Inf') return -Infinity
  return Number(text)
}

/** Sums histograms into rows, keyed by bucket bounds. */
class HeatBuilder {
  private readonly rows = new Map<string, { bounds: [number, number]; counts: Float64Array }>()
  private readonly seen: Uint8Array

  constructor(private readonly steps: number) {
    this.seen = new Uint8Array(steps)
  }

  add(at: number, lower: string, upper: string, count: number): void {
    const key = `${lower} ${upper}`
    let row = this.rows.get(key)
    if (!row) {
      row = { bounds: [number(lower), number(upper)], counts: new Float64Array(this.steps) }
      this.rows.set(key, row)
    }
    row.counts[at] = (row.counts[at] ?? 0) + count
  }

  /** Marks this step as having a histogram, even an empty one. */
  see(at: number): void {
    this.seen[at] = 1
  }

  finish(): Heat {
    const rows = [...this.rows.values()].sort((a, b) => a.bounds[0] - b.bounds[0] || a.bounds[1] - b.bounds[1])
    const counts = new Float64Array(rows.length * this.steps)
    rows.forEach((row, index) => {
      counts.set(row.counts, index * this.steps)
      for (let at = 0; at < this.steps; at++) if (!this.seen[at]) counts[index * this.steps + at] = NaN
    })
    return { rows: rows.map(({ bounds }) => bounds), counts }
  }
}

/** Converts the cumulative counts of series with `le` to counts per bucket. Null unless all series have `le`. */
export function classicHeat(labels: readonly Labels[], values: Float64Array, steps: number): Heat | null {
  const totals = new Map<number, Float64Array>()
  for (const [series, { le }] of labels.entries()) {
    const bound = le === undefined ? NaN : number(le)
    if (Number.isNaN(bound)) return null
    let total = totals.get(bound)
    if (!total) totals.set(bound, (total = new Float64Array(steps).fill(NaN)))
    for (let at = 0; at < steps; at++) {
      const value = values[series * steps + at] ?? NaN
      if (Number.isNaN(value)) continue
      const before = total[at] ?? NaN
      total[at] = (Number.isNaN(before) ? 0 : before) + value
    }
  }
  if (totals.size < 2) return null
  const bounds = [...totals.keys()].sort((a, b) => a - b)
  const counts = new Float64Array(bounds.length * steps)
  for (let at = 0; at < steps; at++) {
    let below = 0
    for (const [row, bound] of bounds.entries()) {
      const total = totals.get(bound)?.[at] ?? NaN
      // The buckets of one scrape may have slightly different times, which must not yield a negative count.
      counts[row * steps + at] = Number.isNaN(total) ? NaN : Math.max(0, total - below)
      if (!Number.isNaN(total)) below = Math.max(below, total)
    }
  }
  const lowest = (bounds[0] ?? 0) > 0 ? 0 : -Infinity
  return { rows: bounds.map((bound, row) => [bounds[row - 1] ?? lowest, bound]), counts }
}

export function toColumns(result: readonly RangeSeries[], { start, step, steps }: Grid): Columns {
  const values = new Float64Array(result.length * steps).fill(NaN)
  const heat = new HeatBuilder(steps)
  let points = 0
  let native = false
  const indexOf = (seconds: number) => Math.round((seconds - start) / step)
  const addHistogram = (at: number, { buckets = [] }: NativeHistogram) => {
    heat.see(at)
    for (const [, lower, upper, count] of buckets) heat.add(at, lower, upper, Number(count))
  }
  for (const [index, series] of result.entries()) {
    for (const [seconds, text] of series.values ?? []) {
      values[index * steps + indexOf(seconds)] = number(text)
      points++
    }
    for (const [seconds, histogram] of series.histograms ?? []) {
      const at = indexOf(seconds)
      values[index * steps + at] = Number(histogram.count)
      addHistogram(at, histogram)
      points++
      native = true
    }
  }
  const labels = result.map(({ metric }) => metric)
  // A heatmap would hide the series of floats.
  const allNative = native && result.every(({ histograms = [] }) => histograms.length > 0)
  return {
    ...{ start, step, steps, labels, values, points, native },
    heat: allNative ? heat.finish() : classicHeat(labels, values, steps),
  }
}
