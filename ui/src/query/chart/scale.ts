// Maps values to canvas coordinates, and sums stacked areas. uPlot's own functions are too slow for so many points.
import type uPlot from 'uplot'
import type { Columns } from '../../api/columns'

// eslint-disable-next-line @typescript-eslint/no-unsafe-enum-assignment -- uPlot's enum has no values at run time
export const LOGARITHMIC: uPlot.Scale.Distr = 3

/** Maps a step's index to pixels. */
export function scaleX(plot: uPlot, start: number, step: number): (at: number) => number {
  const first = plot.valToPos(start, 'x', true)
  const by = plot.valToPos(start + step, 'x', true) - first
  return (at) => first + at * by
}

/** Maps a value to pixels. */
export function scaleY(plot: uPlot): (value: number) => number {
  const { min = 0, max = 1, distr } = plot.scales.y ?? {}
  const { top, height } = plot.bbox
  if (distr === LOGARITHMIC) {
    const [low, high] = [Math.log10(min), Math.log10(max)]
    return (value) => top + (height * (high - Math.log10(value))) / (high - low)
  }
  return (value) => top + height * ((max - value) / (max - min))
}

/** Whether a size is beyond those for which uPlot finds ranges and ticks. It rounds them to a fixed number of decimals. */
export const isExtreme = (size: number) => size > 0 && (size < 1e-12 || size > 1e24)

/** The nearest finite number above zero to a power of ten. */
export const powerOfTen = (exponent: number) => Math.min(Number(`1e${exponent}`) || Number.MIN_VALUE, Number.MAX_VALUE)

/** A few round values in a range. */
export function roundValues(min: number, max: number): number[] {
  const least = max / 7 - min / 7
  const unit = powerOfTen(Math.floor(Math.log10(least)))
  const step = unit * ([1, 2, 5].find((factor) => factor * unit >= least) ?? 10)
  return Array.from({ length: 8 }, (_, at) => (Math.ceil(min / step) + at) * step).filter((value) => value <= max)
}

/**
 * Running sums from the first series on, separately above and below zero. A gap stays a gap in its own area, and counts
 * as zero for the others.
 */
export function stack({ values, steps }: Pick<Columns, 'values' | 'steps'>, shown: readonly number[]): Float64Array {
  const heights = new Float64Array(values.length).fill(NaN)
  const [above, below] = [new Float64Array(steps), new Float64Array(steps)]
  for (const series of shown) {
    // A zero stays on the side of its neighbors.
    const first = values.subarray(series * steps, (series + 1) * steps).find(Boolean) ?? 0
    let sums = first < 0 ? below : above
    for (let at = 0; at < steps; at++) {
      const value = values[series * steps + at] ?? NaN
      if (!Number.isFinite(value)) continue
      if (value !== 0) sums = value < 0 ? below : above
      heights[series * steps + at] = sums[at] = (sums[at] ?? 0) + value
    }
  }
  return heights
}
