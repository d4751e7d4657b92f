// A result's display options and statistics.
import { useIsNarrow } from '../ui/narrow'
import { counted } from '../ui/units'
import type { GraphResult, RawResult, TableResult } from './result'
import type { Display, Panel } from './state'
import { formatDuration } from './time'

const DISPLAYS: readonly { name: Display; title: string; hint: string }[] = [
  { name: 'auto', title: 'Auto', hint: 'Histograms as a heatmap, the rest as lines' },
  { name: 'lines', title: 'Lines', hint: 'A line for each series' },
  { name: 'stacked', title: 'Stacked', hint: 'Areas on top of each other' },
  { name: 'heatmap', title: 'Heatmap', hint: 'How many observations fell into each bucket' },
]

interface OptionsProps {
  panel: Panel
  change: (panel: Panel) => void
}

type Switch = 'logarithmic' | 'fromZero' | 'exemplars' | 'trace' | 'parts' | 'asText'

function togglesOf({ panel, change }: OptionsProps) {
  return (key: Switch, title: string, hint: string) => (
    <button
      type="button"
      class="quiet"
      aria-pressed={panel[key]}
      title={hint}
      onClick={() => change({ ...panel, [key]: !panel[key] })}
    >
      {title}
    </button>
  )
}

/** The options that apply to a graph as a whole. */
export function DisplayOptions({ panel, change, hasHeatmap }: OptionsProps & { hasHeatmap: boolean }) {
  const toggle = togglesOf({ panel, change })
  return (
    <>
      <select
        aria-label="Graph type"
        value={panel.display === 'heatmap' && !hasHeatmap ? 'auto' : panel.display}
        onChange={(event) => change({ ...panel, display: event.currentTarget.value as Display })}
      >
        {DISPLAYS.filter(({ name }) => hasHeatmap || name !== 'heatmap').map(({ name, title, hint }) => (
          <option key={name} value={name} title={hint}>
            {title}
          </option>
        ))}
      </select>
      {toggle('logarithmic', 'Log', 'Logarithmic scale')}
      {toggle('fromZero', 'From 0', 'The scale begins at zero')}
    </>
  )
}

export function Options({ panel, change, isCombined }: OptionsProps & { isCombined: boolean }) {
  const toggle = togglesOf({ panel, change })
  const isNarrow = useIsNarrow()
  const isPromql = panel.language === 'promql'
  const both = (
    <>
      {toggle('parts', 'Explain', 'The series that each subexpression returns')}
      {toggle('trace', 'Trace', 'The time that each stage of the query took')}
    </>
  )
  if (panel.tab === 'raw') return null
  if (panel.tab === 'json') return both
  if (panel.tab === 'table') {
    return (
      <>
        {!isNarrow && toggle('asText', 'As text', 'Series as text instead of a column for each label')}
        {both}
      </>
    )
  }
  return (
    <>
      {!isCombined && <DisplayOptions panel={panel} change={change} hasHeatmap={isPromql} />}
      {isPromql && toggle('exemplars', 'Exemplars', 'Show exemplars on the graph')}
      {isPromql && both}
      <label class="labeled" title="{{label}} is replaced by the label's value; empty shows the labels that differ">
        Legend
        <input
          class="pattern"
          placeholder="{{label}}"
          value={panel.legend}
          onChange={(event) => change({ ...panel, legend: event.currentTarget.value })}
        />
      </label>
    </>
  )
}

/** A result's size and the duration of its query. */
export function Figures({ result }: { result: GraphResult | TableResult | RawResult }) {
  const took = result.took < 10 ? result.took.toFixed(1) : Math.round(result.took).toLocaleString('en')
  const parts = [`${took} ms`]
  if ('columns' in result) {
    const { labels, points } = result.columns
    parts.unshift(
      counted(labels.length, 'series', 'series'),
      counted(points, 'point'),
      `step ${formatDuration(result.step)}`,
    )
  } else if ('series' in result) {
    parts.unshift(counted(result.series.length, 'series', 'series'))
  } else if (result.result.resultType === 'vector' || result.result.resultType === 'matrix') {
    parts.unshift(counted(result.result.result.length, 'series', 'series'))
  }
  return <span class="figures muted">{parts.join(' · ')}</span>
}
