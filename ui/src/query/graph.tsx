// A range query's result as a graph with its legend.
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import type { Columns, Heat } from '../api/columns'
import type { SeriesExemplars } from '../api/query'
import { Notice } from '../ui/notice'
import { color, useTheme } from '../ui/theme'
import { Chart } from './chart/chart'
import { Exemplars } from './chart/exemplars'
import { Heatmap, usualMax } from './chart/heat'
import { Lines } from './chart/lines'
import { Tooltip } from './chart/tooltip'
import { heatShades, seriesColors } from './colors'
import { Legend } from './legend'
import type { Display, Panel } from './state'
import { short } from './text'
import type { Span } from './time'
import { between } from './time'

const HEIGHT = 320
const HEIGHT_NARROW = 240

/** Whether a result is drawn as a heatmap. */
export function isHeat(columns: Columns, display: Display): boolean {
  return columns.heat !== null && (display === 'heatmap' || display === 'auto')
}

export interface GraphProps {
  columns: Columns
  /** The requested time range, in milliseconds. */
  shown: { from: number; to: number }
  panel: Panel
  exemplars: SeriesExemplars[]
  utc: boolean
  onSpan: (span: Span) => void
  onUndo: () => void
}

export function Graph({ columns, shown, panel, exemplars, utc, onSpan, onUndo }: GraphProps) {
  const root = useRef<HTMLDivElement>(null)
  const lines = useRef<{ layer: Lines; chart: Chart } | null>(null)
  const [tooltip] = useState(() => new Tooltip())
  const theme = useTheme()
  const colors = useMemo(() => seriesColors(columns.labels.length), [columns, theme])
  const [choice, setChoice] = useState<ReadonlySet<number> | null>(null)
  const chosen = useStableSelection(columns, choice, setChoice)
  const [omitsValues, setOmitsValues] = useState(false)
  const calls = useRef({ onSpan, onUndo })
  calls.current = { onSpan, onUndo }
  const { display, logarithmic, fromZero } = panel
  const heat = isHeat(columns, display) ? columns.heat : null

  useEffect(() => {
    if (!root.current) return
    const { start, step, steps } = columns
    const visible = chosen ? { visible: (series: number) => chosen.has(series) } : {}
    const layer = heat
      ? new Heatmap(columns, heat, heatShades())
      : new Lines({
          columns,
          colors,
          ground: color('--surface'),
          stacked: display === 'stacked',
          logarithmic,
          fromZero,
          ...visible,
        })
    const points = exemplars.length === 0 ? null : new Exemplars(exemplars, color('--exemplar'), layer.heightOf)
    const chart = new Chart(
      root.current,
      {
        ...{ layer, exemplars: points, start, step, steps, utc },
        from: shown.from / 1000,
        to: shown.to / 1000,
        height: root.current.clientWidth < 600 ? HEIGHT_NARROW : HEIGHT,
        onSelect: (from, to) => calls.current.onSpan(between(from * 1000, to * 1000, Date.now())),
        onUndo: () => calls.current.onUndo(),
      },
      tooltip,
    )
    lines.current = layer instanceof Lines ? { layer, chart } : null
    setOmitsValues(layer instanceof Lines && layer.omitsValues())
    return () => chart.destroy()
  }, [columns, heat, colors, chosen, display, logarithmic, fromZero, exemplars, utc])

  const point = (series: number | null) => {
    if (lines.current?.layer.highlight(series)) lines.current.chart.redraw()
  }
  return (
    <>
      <div class="chart" ref={root} />
      {heat && <HeatScale heat={heat} />}
      {!heat && (
        <Legend
          {...{ columns, colors, chosen }}
          pattern={panel.legend || (panel.language === 'graphite' ? '{{__name__}}' : '')}
          expr={panel.expr}
          onChoose={setChoice}
          onPoint={point}
        />
      )}
      {!heat && columns.native && <Notice tone="info">Native histograms are drawn as their count of observations.</Notice>}
      {omitsValues && <Notice tone="info">The logarithmic scale omits values at or below zero.</Notice>}
    </>
  )
}

/** The color scale of a heatmap. Shades follow the square root, so the middle is a quarter of the maximum. */
function HeatScale({ heat }: { heat: Heat }) {
  const max = useMemo(() => usualMax(heat.counts), [heat])
  return (
    <div class="heat-scale" role="img" aria-label={`Color scale from 0 to ${short(max, 3)} per bucket`}>
      <div class="shades" style={{ background: `linear-gradient(90deg, ${heatShades().join()})` }} />
      <div class="row">
        <span>0</span>
        <span>{short(max / 4, 3)}</span>
        <span>≥ {short(max, 3)}</span>
      </div>
    </div>
  )
}

/** Keeps the selected series across a refresh. Their indexes may change, so they are matched by labels. */
function useStableSelection(
  columns: Columns,
  choice: ReadonlySet<number> | null,
  setChoice: (choice: ReadonlySet<number> | null) => void,
): ReadonlySet<number> | null {
  const before = useRef(columns)
  const kept = useMemo(() => {
    if (!choice || before.current === columns) return choice
    const names = new Set([...choice].map((series) => JSON.stringify(before.current.labels[series])))
    const found = columns.labels.flatMap((labels, series) => (names.has(JSON.stringify(labels)) ? [series] : []))
    return found.length === 0 ? null : new Set(found)
  }, [columns, choice])
  useEffect(() => {
    before.current = columns
    if (kept !== choice) setChoice(kept)
  }, [columns, kept])
  return kept
}
