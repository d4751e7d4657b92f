// The frame of every graph: axes, cursor, tooltip, zoom and pan. uPlot draws the frame; a layer (`layer.ts`) draws the
// data.
import uPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import { color } from '../../ui/theme'
import { moment, ticks } from '../text'
import type { Exemplars } from './exemplars'
import type { Layer } from './layer'
import { LOGARITHMIC } from './scale'
import type { Tooltip } from './tooltip'

export interface ChartOptions {
  layer: Layer
  exemplars: Exemplars | null
  /** The first step's time and the step, in seconds. */
  start: number
  step: number
  steps: number
  /** What the x axis shows, in seconds. */
  from: number
  to: number
  utc: boolean
  height: number
  /** Called with a range in seconds after the user zooms or pans. */
  onSelect: (from: number, to: number) => void
  onUndo: () => void
}

const FONT = '12px system-ui, sans-serif'
const CHARACTER = 8

/** uPlot's tick formats: minimum tick distance, default format, and what is added at a new year, month, day… */
const TIMES: uPlot.Axis.Values = [
  [86_400 * 365, '{YYYY}', null, null, null, null, null, null, 1],
  [86_400 * 28, '{MMM}', '\n{YYYY}', null, null, null, null, null, 1],
  [86_400, '{D} {MMM}', '\n{YYYY}', null, null, null, null, null, 1],
  [60, '{HH}:{mm}', '\n{D} {MMM} {YYYY}', null, '\n{D} {MMM}', null, null, null, 1],
  [1, '{HH}:{mm}:{ss}', '\n{D} {MMM} {YYYY}', null, '\n{D} {MMM}', null, null, null, 1],
  [0.001, '{ss}.{fff}', '\n{D} {MMM} {HH}:{mm}', null, '\n{D} {MMM} {HH}:{mm}', null, '\n{HH}:{mm}', null, 1],
]

export class Chart {
  private readonly plot: uPlot
  private readonly sizes: ResizeObserver
  /** The current range of the x axis. */
  private view: [from: number, to: number]

  constructor(
    private readonly root: HTMLElement,
    private readonly options: ChartOptions,
    private readonly tooltip: Tooltip,
  ) {
    const { start, step, steps, from, to } = options
    this.view = [from, to]
    const times = Float64Array.from({ length: steps }, (_, at) => start + at * step)
    this.plot = new uPlot(this.plotOptions(), [times, new Float64Array(steps)], root)
    tooltip.moveTo(this.plot.over)
    this.plot.over.tabIndex = 0
    this.plot.over.setAttribute('role', 'application')
    this.plot.over.setAttribute('aria-label', 'Graph. Arrow keys move the cursor, Enter pins the tooltip.')
    this.plot.over.addEventListener('keydown', (event) => this.key(event))
    this.plot.over.addEventListener('blur', () => this.tooltip.hide())
    // uPlot suppresses the click that ends a drag.
    this.plot.over.addEventListener('click', () => this.tooltip.hold())
    this.sizes = new ResizeObserver(() => this.resize())
    this.sizes.observe(root)
  }

  destroy(): void {
    this.sizes.disconnect()
    this.plot.destroy()
  }

  redraw(): void {
    this.plot.redraw(false)
  }

  private resize(): void {
    const width = this.root.clientWidth
    if (width > 0 && width !== this.plot.width) this.plot.setSize({ width, height: this.options.height })
  }

  private plotOptions(): uPlot.Options {
    const { layer, utc, height } = this.options
    const range = layer.range()
    const [muted, grid] = [color('--muted'), color('--line')]
    const lines = { stroke: grid, width: 1 }
    const fixed = layer.ticks?.(...range)
    const texts = (_: uPlot, splits: number[]) => (fixed ? fixed.texts : ticks(splits))
    return {
      width: this.root.clientWidth || 600,
      height,
      ...(utc ? { tzDate: (seconds: number) => uPlot.tzDate(new Date(seconds * 1000), 'Etc/UTC') } : {}),
      legend: { show: false },
      cursor: {
        points: { show: false },
        sync: {
          key: 'time',
          scales: ['x', null],
          filters: { pub: (kind) => kind === 'mousemove' || kind === 'mouseleave' },
        },
        drag: { x: true, y: false, setScale: false, dist: 4 },
        bind: {
          mousedown: (_, __, handler) => (event) => (event.shiftKey ? this.move(event) : handler(event)),
          dblclick: () => () => {
            this.options.onUndo()
            return null
          },
        },
      },
      series: [{}, { scale: 'y', paths: () => null, points: { show: false } }],
      scales: {
        x: { time: true, range: () => this.view },
        y: { auto: true, range: () => range, ...(layer.logarithmic ? { distr: LOGARITHMIC, log: 10 } : {}) },
      },
      axes: [
        { font: FONT, stroke: muted, grid: lines, ticks: lines, values: TIMES, space: 70 },
        {
          font: FONT,
          stroke: muted,
          grid: lines,
          ticks: lines,
          values: texts,
          size: (_, values) =>
            16 + CHARACTER * Math.max(2, ...((values as string[] | null) ?? []).map((one) => one.length)),
          // uPlot draws no axis unless one of `incrs` is large enough, and would thin out logarithmic ticks.
          ...(fixed ? { splits: fixed.splits, incrs: [Number.MAX_VALUE], filter: () => fixed.splits } : {}),
        },
      ],
      hooks: {
        draw: [(plot) => this.draw(plot)],
        setCursor: [(plot) => this.point(plot)],
        setSelect: [
          (plot) => {
            const { left, width } = plot.select
            if (width > 0) this.options.onSelect(plot.posToVal(left, 'x'), plot.posToVal(left + width, 'x'))
          },
        ],
      },
    }
  }

  private draw(plot: uPlot): void {
    const { ctx, bbox } = plot
    ctx.save()
    ctx.beginPath()
    ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height)
    ctx.clip()
    this.options.layer.draw(plot)
    this.options.exemplars?.draw(plot)
    ctx.restore()
  }

  /** Called on every cursor move; `left` is negative when the cursor has left the graph. */
  private point(plot: uPlot): void {
    const { left = -1, top = -1 } = plot.cursor
    const { start, step, steps, layer, exemplars } = this.options
    // Synchronized graphs show the cursor line, but no tooltip.
    if (left < 0 || !plot.over.matches(':hover, :focus')) {
      this.tooltip.hide()
      return
    }
    const at = Math.min(steps - 1, Math.max(0, Math.round((plot.posToVal(left, 'x') - start) / step)))
    const hit = exemplars?.hit(plot, left, top) ?? layer.hit(plot, at, left, top)
    if (hit) this.tooltip.show(moment(Math.round(plot.posToVal(hit.left, 'x') * 1000), this.options.utc), hit)
    else this.tooltip.hide()
  }

  /** Pans the graph with the mouse, and loads the new range when the button is released. */
  private move(down: MouseEvent): null {
    const { from, to, onSelect } = this.options
    const perPixel = (to - from) / this.plot.over.clientWidth
    let by = 0
    const moved = (event: MouseEvent) => {
      by = (down.clientX - event.clientX) * perPixel
      this.view = [from + by, to + by]
      this.plot.setScale('x', { min: from + by, max: to + by })
    }
    const up = () => {
      removeEventListener('mousemove', moved)
      if (by !== 0) onSelect(from + by, to + by)
    }
    addEventListener('mousemove', moved)
    addEventListener('mouseup', up, { once: true })
    return null
  }

  private key(event: KeyboardEvent): void {
    if (event.key === 'Enter') this.tooltip.hold()
    if (event.key === 'Escape') this.tooltip.hold(false)
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key]
    const vertical = { ArrowUp: -10, ArrowDown: 10 }[event.key]
    if (by === undefined && vertical === undefined) return
    event.preventDefault()
    const { clientWidth, clientHeight } = this.plot.over
    const { left = -1, top = -1 } = this.plot.cursor
    const { step, from, to } = this.options
    const pixels = Math.max(1, (step / (to - from)) * clientWidth)
    const x = left < 0 ? clientWidth / 2 : left + (by ?? 0) * pixels
    const y = top < 0 ? clientHeight / 2 : top + (vertical ?? 0)
    this.plot.setCursor({
      left: Math.min(clientWidth, Math.max(0, x)),
      top: Math.min(clientHeight, Math.max(0, y)),
    })
  }
}
