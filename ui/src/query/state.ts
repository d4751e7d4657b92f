// The Query view's state in the URL: Prometheus' parameters (`g0.expr`, `g0.range_input`…), and similar ones for what
// it lacks. Defaults are omitted, so that links stay short.
import { RANGE_MAX, RANGE_MIN, type Span, formatDuration, formatMoment, parseDuration, parseMoment } from './time'

export type Language = 'promql' | 'graphite'
export type Tab = 'graph' | 'table' | 'raw' | 'json'
/** `auto` is a heatmap for histograms and lines for the rest. */
export type Display = 'auto' | 'lines' | 'stacked' | 'heatmap'

export interface Panel {
  language: Language
  expr: string
  tab: Tab
  span: Span
  /** Milliseconds; null derives the step from the width. */
  step: number | null
  display: Display
  logarithmic: boolean
  fromZero: boolean
  exemplars: boolean
  trace: boolean
  /** Whether Explain is shown. */
  parts: boolean
  hidden: boolean
  /** A table with each series as text instead of a column for each label. */
  asText: boolean
  /** The legend format, in which `{{label}}` is a label's value; empty is automatic. */
  legend: string
  /** The open branch of the tree of Graphite paths: empty is the root, and null hides the tree. */
  branch: string | null
}

export interface Page {
  panels: Panel[]
  /** Milliseconds between refreshes; null is none. */
  refresh: number | null
  /** Whether the panels share one graph, which needs the same time in all. */
  combined?: boolean
}

export const PANELS_MAX = 50

export const newPanel: Panel = {
  language: 'promql',
  expr: '',
  tab: 'graph',
  span: { range: 3_600_000, end: null },
  step: null,
  display: 'auto',
  logarithmic: false,
  fromZero: false,
  exemplars: false,
  trace: false,
  parts: false,
  hidden: false,
  asText: false,
  legend: '',
  branch: null,
}

const DISPLAYS: readonly string[] = ['lines', 'stacked', 'heatmap'] satisfies Display[]

type Get = (key: string) => string | null

function readStep(get: Get): number | null {
  const text = get('res_type') === 'auto' ? null : (get('res_step') ?? get('step_input'))
  return text === null ? null : parseDuration(text)
}

function readDisplay(get: Get): Display {
  const mode = get('display_mode')
  if (mode !== null && DISPLAYS.includes(mode)) return mode as Display
  return get('stacked') === '1' ? 'stacked' : 'auto'
}

function readTab(text: string | null): Tab {
  if (text === 'raw' || text === 'json') return text
  // Prometheus shows the table if a link names no tab.
  return text === '0' || text === 'graph' ? 'graph' : 'table'
}

function readPanel(get: Get): Panel {
  const range = parseDuration(get('range_input') ?? '') ?? newPanel.span.range
  const isGraphite = get('lang') === 'graphite'
  return {
    language: isGraphite ? 'graphite' : 'promql',
    expr: get('expr') ?? '',
    tab: isGraphite ? 'graph' : readTab(get('tab')),
    span: {
      range: Math.min(RANGE_MAX, Math.max(RANGE_MIN, range)),
      end: parseMoment(get('end_input') ?? get('moment_input') ?? ''),
    },
    step: readStep(get),
    display: readDisplay(get),
    logarithmic: get('log') === '1',
    fromZero: get('y_axis_min') === '0',
    exemplars: get('show_exemplars') === '1',
    trace: get('trace') === '1',
    parts: get('show_tree') === '1' || get('tab') === 'explain',
    hidden: get('hidden') === '1',
    asText: get('table') === 'text',
    legend: get('legend') ?? '',
    branch: isGraphite ? get('branch') : null,
  }
}

/** Reads the state from URL parameters. There is at least one panel. */
export function readPage(params: URLSearchParams): Page {
  const panels: Panel[] = []
  for (let at = 0; at < PANELS_MAX && params.has(`g${at}.expr`); at++) {
    panels.push(readPanel((key) => params.get(`g${at}.${key}`)))
  }
  if (panels.length === 0) panels.push(newPanel)
  const combined = params.get('combined') === '1' && sameTime(panels)
  return { panels, refresh: parseDuration(params.get('refresh') ?? ''), ...(combined && { combined }) }
}

function* pairs(panel: Panel): Generator<[key: string, value: string | false]> {
  const { span, step, display } = panel
  yield ['expr', panel.expr]
  yield ['lang', panel.language !== 'promql' && panel.language]
  yield ['tab', { graph: '0', table: '1', raw: 'raw', json: 'json' }[panel.tab]]
  yield ['range_input', formatDuration(span.range)]
  yield ['end_input', span.end !== null && formatMoment(span.end)]
  yield ['step_input', step !== null && String(step / 1000)]
  yield ['display_mode', display !== 'auto' && display]
  yield ['log', panel.logarithmic && '1']
  yield ['y_axis_min', panel.fromZero && '0']
  yield ['show_exemplars', panel.exemplars && '1']
  yield ['trace', panel.trace && '1']
  yield ['show_tree', panel.parts && '1']
  yield ['hidden', panel.hidden && '1']
  yield ['table', panel.asText && 'text']
  yield ['legend', panel.legend !== '' && panel.legend]
  yield ['branch', panel.language === 'graphite' && (panel.branch ?? false)]
}

export function writePage({ panels, refresh, combined }: Page): URLSearchParams {
  const params = new URLSearchParams()
  panels.forEach((panel, at) => {
    for (const [key, value] of pairs(panel)) if (value !== false) params.set(`g${at}.${key}`, value)
  })
  if (refresh !== null) params.set('refresh', formatDuration(refresh))
  if (combined) params.set('combined', '1')
  return params
}

/** Whether all panels show the same time, which one control then sets for all. */
export function sameTime(panels: readonly Panel[]): boolean {
  const [first] = panels
  return panels.every(
    ({ span, step }) => span.range === first?.span.range && span.end === first.span.end && step === first.step,
  )
}
