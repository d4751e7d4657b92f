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
  return (value) => top + (height * (max - value)) / (max - min)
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
