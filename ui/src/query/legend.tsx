// The legend: each series with its min, median, max and last value. A click isolates a series, Ctrl+click toggles it.
import { useMemo, useState } from 'preact/hooks'
import type { Columns } from '../api/columns'
import { sortRows } from '../ui/table'
import { commonLabels, legendText, seriesText, short } from './text'

const ROWS_SHOWN = 50

const STATS = { min: 'Min', median: 'Median', max: 'Max', last: 'Last' }
const STAT_NAMES = Object.keys(STATS) as Stat[]

type Stat = keyof typeof STATS

interface Row extends Record<Stat, number> {
  series: number
  name: string
}

/** The statistics of a series' values, ignoring gaps; NaN if it has none. */
function statsOf(values: Float64Array): Record<Stat, number> {
  const present = values.filter((value) => !Number.isNaN(value))
  const last = present.at(-1) ?? NaN
  const at = (index: number) => present[index] ?? NaN
  const end = present.sort().length - 1
  return { min: at(0), median: (at(Math.floor(end / 2)) + at(Math.ceil(end / 2))) / 2, max: at(end), last }
}

function rowsOf({ labels, values, steps }: Columns, pattern: string): { common: string; rows: Row[] } {
  const common = commonLabels(labels)
  const rows = labels.map((one, series) => ({
    series,
    name: legendText(one, common, pattern),
    ...statsOf(values.subarray(series * steps, (series + 1) * steps)),
  }))
  return { common: Object.keys(common).length === 0 || pattern !== '' ? '' : seriesText(common), rows }
}

interface LegendProps {
  columns: Columns
  colors: readonly string[]
  pattern: string
  /** Shown as the name of a series without labels. */
  expr: string
  /** The series that are shown; null is all. */
  chosen: ReadonlySet<number> | null
  onChoose: (chosen: ReadonlySet<number> | null) => void
  onPoint: (series: number | null) => void
}

/** The selection after a click on a series: only that series, or all again. With `toggle` it is added or removed. */
export function choose(
  chosen: ReadonlySet<number> | null,
  series: number,
  toggle: boolean,
  count: number,
): Set<number> | null {
  if (!toggle) return chosen?.size === 1 && chosen.has(series) ? null : new Set([series])
  const next = new Set(chosen ?? Array.from({ length: count }, (_, at) => at))
  if (!next.delete(series)) next.add(series)
  return next.size === 0 || next.size === count ? null : next
}

export function Legend({ columns, colors, pattern, expr, chosen, onChoose, onPoint }: LegendProps) {
  const [key, setKey] = useState<Stat | 'name'>('last')
  const [shown, setShown] = useState(ROWS_SHOWN)
  const { common, rows } = useMemo(() => rowsOf(columns, pattern), [columns, pattern])
  const sorted = useMemo(() => sortRows(rows, (row) => row[key], key !== 'name'), [rows, key])
  const head = (name: Stat | 'name', title: string) => (
    <button
      key={name}
      type="button"
      class={name === 'name' ? '' : 'number'}
      aria-pressed={key === name}
      title={`Sort by ${title.toLowerCase()}`}
      onClick={() => setKey(name)}
    >
      {title}
    </button>
  )
  return (
    <div class="legend" role="group" aria-label="Series" onMouseLeave={() => onPoint(null)}>
      <div class="legend-head">
        {head('name', 'Series')}
        {common !== '' && <code class="muted">all {common}</code>}
        <span class="grow" />
        {chosen && (
          <button type="button" onClick={() => onChoose(null)}>
            Show all
          </button>
        )}
        {STAT_NAMES.map((stat) => head(stat, STATS[stat]))}
      </div>
      {sorted.slice(0, shown).map(({ series, name, ...stats }) => (
        <button
          key={series}
          type="button"
          class="legend-row"
          aria-pressed={chosen?.has(series) ?? true}
          title="Click to isolate this series, Ctrl+click to toggle it."
          onClick={(event) => onChoose(choose(chosen, series, event.ctrlKey || event.metaKey, rows.length))}
          onMouseEnter={() => onPoint(series)}
          onFocus={() => onPoint(series)}
          onBlur={() => onPoint(null)}
        >
          <span class="swatch" style={{ background: colors[series] }} />
          {name === '{}' ? <code>{expr}</code> : <code class="verbatim">{name}</code>}
          {STAT_NAMES.map((stat) => (
            <span key={stat} class="number">
              {Number.isNaN(stats[stat]) ? '–' : short(stats[stat])}
            </span>
          ))}
        </button>
      ))}
      {rows.length > shown && (
        <button type="button" class="quiet" onClick={() => setShown(shown * 4)}>
          {shown} of {rows.length} series; show more
        </button>
      )}
    </div>
  )
}
