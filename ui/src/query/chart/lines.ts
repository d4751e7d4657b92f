// Draws series as lines or stacked areas, directly from the typed array and without an object per point or series. A
// gap (NaN) ends a line, and an isolated point is drawn as a dot.
import uPlot from 'uplot'
import type { Columns } from '../../api/columns'
import { full, pairsOf, ticks } from '../text'
import type { Hit, Layer } from './layer'
import { isExtreme, powerOfTen, roundValues, scaleX, scaleY, stack } from './scale'

export interface LinesOptions {
  columns: Columns
  colors: readonly string[]
  /** The background color under areas. */
  ground: string
  /** Whether a series is drawn; all are by default. */
  visible?: (series: number) => boolean
  stacked: boolean
  logarithmic: boolean
  fromZero: boolean
}

/** More series than this are drawn one pixel thin, which is several times as fast. */
const DETAILED_MAX = 500

export class Lines implements Layer {
  readonly logarithmic: boolean
  private readonly shown: number[]
  /** What is drawn: the values, or their running sums. */
  private readonly heights: Float64Array
  private bright: number | null = null

  constructor(private readonly options: LinesOptions) {
    const { columns, stacked, logarithmic, visible } = options
    this.logarithmic = logarithmic && !stacked
    this.shown = columns.labels.map((_, series) => series).filter((series) => visible?.(series) ?? true)
    this.heights = stacked ? stack(columns, this.shown) : columns.values
  }

  readonly heightOf = (value: number) => value

  /** Highlights one series, or none with null. Returns false if there are too many series to redraw quickly. */
  highlight(series: number | null): boolean {
    if (this.shown.length > DETAILED_MAX) return false
    this.bright = series
    return true
  }

  range(): [number, number] {
    const { steps } = this.options.columns
    let [min, max] = [Infinity, -Infinity]
    for (const series of this.shown) {
      for (let at = series * steps, end = at + steps; at < end; at++) {
        const height = this.heights[at] ?? NaN
        if (!Number.isFinite(height) || (this.logarithmic && height <= 0)) continue
        if (height < min) min = height
        if (height > max) max = height
      }
    }
    if (min > max) return this.logarithmic ? [0.1, 10] : [0, 1]
    if (this.logarithmic && [min, max].some(isExtreme))
      return [powerOfTen(Math.ceil(Math.log10(min)) - 1), powerOfTen(Math.floor(Math.log10(max)) + 1)]
    if (this.logarithmic) return bounds(uPlot.rangeLog(min, max, 10, false))
    if (this.options.fromZero || this.options.stacked) [min, max] = [Math.min(0, min), Math.max(0, max)]
    const size = Math.max(-min, max)
    const unit = isExtreme(size) ? size : 1
    const [low, high] = bounds(uPlot.rangeNum(min / unit, max / unit, 0.1, true))
    return [Math.max(low * unit, -Number.MAX_VALUE), Math.min(high * unit, Number.MAX_VALUE)]
  }

  ticks(min: number, max: number) {
    if (!(this.logarithmic ? [min, max] : [max - min]).some(isExtreme)) return null
    const splits = this.logarithmic
      ? roundValues(Math.log10(min), Math.log10(max)).filter(Number.isInteger).map(powerOfTen)
      : roundValues(min, max)
    return { splits, texts: ticks(splits) }
  }

  /** Whether a shown series has values that the logarithmic scale has no place for. */
  omitsValues(): boolean {
    const { values, steps } = this.options.columns
    const omits = (series: number) => values.subarray(series * steps, (series + 1) * steps).some((value) => value <= 0)
    return this.logarithmic && this.shown.some(omits)
  }

  draw(plot: uPlot): void {
    const { ctx } = plot
    ctx.lineJoin = this.shown.length > DETAILED_MAX ? 'bevel' : 'round'
    const order = this.options.stacked ? this.shown.toReversed() : this.shown
    for (const series of order) {
      ctx.globalAlpha = this.bright === null || this.bright === series ? 1 : 0.15
      if (this.options.stacked) this.area(plot, series)
      this.line(plot, series)
    }
    if (this.bright !== null && !this.options.stacked) {
      ctx.globalAlpha = 1
      this.line(plot, this.bright, 2.5)
    }
    ctx.globalAlpha = 1
  }

  private line(plot: uPlot, series: number, width = 1.5): void {
    const { ctx } = plot
    const { start, step, steps } = this.options.columns
    const x = scaleX(plot, start, step)
    const y = scaleY(plot)
    ctx.beginPath()
    let [last, drawn] = [NaN, 0]
    const dots: number[] = []
    for (let at = 0; at < steps; at++) {
      const height = this.heights[series * steps + at] ?? NaN
      const drawable = Number.isFinite(height) && (!this.logarithmic || height > 0)
      if (drawable) {
        if (Number.isNaN(last)) ctx.moveTo(x(at), y(height))
        else ctx.lineTo(x(at), y(height))
        drawn++
      } else {
        if (drawn === 1) dots.push(at - 1)
        drawn = 0
      }
      last = drawable ? height : NaN
    }
    if (drawn === 1) dots.push(steps - 1)
    const color = this.options.colors[series] ?? 'gray'
    ctx.strokeStyle = color
    ctx.lineWidth = this.shown.length > DETAILED_MAX ? 1 : width * devicePixelRatio
    ctx.stroke()
    ctx.fillStyle = color
    const size = 3 * devicePixelRatio
    for (const at of dots)
      ctx.fillRect(x(at) - size / 2, y(this.heights[series * steps + at] ?? 0) - size / 2, size, size)
  }

  /** Fills down to zero; the series below are drawn later and cover their part. */
  private area(plot: uPlot, series: number): void {
    const { ctx } = plot
    const { start, step, steps } = this.options.columns
    const x = scaleX(plot, start, step)
    const y = scaleY(plot)
    const floor = y(0)
    ctx.beginPath()
    let from = -1
    for (let at = 0; at <= steps; at++) {
      const height = at < steps ? (this.heights[series * steps + at] ?? NaN) : NaN
      if (Number.isFinite(height)) {
        if (from < 0) ctx.moveTo(x((from = at)), floor)
        ctx.lineTo(x(at), y(height))
      } else if (from >= 0) {
        ctx.lineTo(x(at - 1), floor)
        from = -1
      }
    }
    const alpha = ctx.globalAlpha
    // An opaque background first, to hide the areas of the series above.
    ctx.fillStyle = this.options.ground
    ctx.fill()
    ctx.globalAlpha = alpha * 0.45
    ctx.fillStyle = this.options.colors[series] ?? 'gray'
    ctx.fill()
    ctx.globalAlpha = alpha
  }

  /** The series whose line is nearest to `top` at step `at`. */
  nearest(plot: uPlot, at: number, top: number): number | null {
    const { steps } = this.options.columns
    let [best, distance] = [-1, Infinity]
    for (const series of this.shown) {
      const height = this.heights[series * steps + at] ?? NaN
      if (!Number.isFinite(height) || (this.logarithmic && height <= 0)) continue
      const away = Math.abs(plot.valToPos(height, 'y') - top)
      if (away < distance) [best, distance] = [series, away]
    }
    return best < 0 ? null : best
  }

  hit(plot: uPlot, at: number, _left: number, top: number): Hit | null {
    const { columns, colors } = this.options
    const series = this.nearest(plot, at, top)
    if (series === null) return null
    const place = series * columns.steps + at
    const labels = columns.labels[series] ?? {}
    return {
      left: plot.valToPos(columns.start + at * columns.step, 'x'),
      top: plot.valToPos(this.heights[place] ?? 0, 'y'),
      color: colors[series] ?? 'gray',
      value: full(columns.values[place] ?? NaN),
      title: labels.__name__ ?? '',
      rows: pairsOf(labels),
      isSeries: true,
    }
  }
}

const bounds = ([min, max]: uPlot.Range.MinMax): [number, number] => [min ?? 0, max ?? 1]
