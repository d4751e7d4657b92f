// What draws a chart's data: lines, areas or a heatmap. The frame (axes, cursor, zoom) is shared.
import type uPlot from 'uplot'

/** The data point under the cursor, as texts for the tooltip. */
export interface Hit {
  /** The marker's position, in CSS pixels of the plotting area. */
  left: number
  top: number
  color: string
  value: string
  title: string
  /** Labels and other details. */
  rows: readonly (readonly [name: string, value: string])[]
  /** Whether `rows` are the labels of a series, so that a click on one can copy its matcher. */
  isSeries?: boolean
}

export interface Layer {
  /** Lowest and highest value of the y scale. */
  range: () => [min: number, max: number]
  logarithmic: boolean
  /** Draws within the plotting area, which is already clipped. */
  draw: (plot: uPlot) => void
  /** The data point nearest to a position in CSS pixels of the plotting area; `at` is the step's index. */
  hit: (plot: uPlot, at: number, left: number, top: number) => Hit | null
  /** Maps a value to the y scale. */
  heightOf: (value: number) => number
  /** Custom ticks of the y axis; by default they are numeric. */
  ticks?: (min: number, max: number) => { splits: number[]; texts: string[] } | null
}
