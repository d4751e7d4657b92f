// Builds PromQL from arbitrary metric names and label values.
// Node.js loads this file in the browser tests, so its imports have extensions.
import type { Metric } from '../api/metrics.ts'
import { escapeRegex } from '../ui/search.ts'

/** The range for `rate`: five samples at a scrape interval of one minute. */
const WINDOW = '5m'
const PLAIN_NAME = /^[a-zA-Z_:][a-zA-Z0-9_:]*$/
const PLAIN_LABEL = /^[a-zA-Z_][a-zA-Z0-9_]*$/

export function quote(text: string): string {
  return `"${text.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')}"`
}

/** A label's name, in quotes if PromQL needs them. */
export function labelName(label: string): string {
  return PLAIN_LABEL.test(label) ? label : quote(label)
}

/** An equality matcher; `label` may be `__name__`. */
export function matcher(label: string, value: string): string {
  return `${labelName(label)}=${quote(value)}`
}

/** Selects a metric: `up`, or `{"a.b"}` for names that older PromQL does not have. */
export function selectorOf(metric: string, suffix = ''): string {
  const name = `${metric}${suffix}`
  return PLAIN_NAME.test(name) ? name : `{${quote(name)}}`
}

/** Selects any of these metrics. */
export function selectorOfAny(metrics: readonly string[]): string {
  const pattern = metrics.map(escapeRegex).join('|')
  return `{__name__=~${quote(pattern)}}`
}

/** Adds a matcher to the selector `text`. */
export function narrow(text: string, label: string, value: string): string {
  const [start, inner, name] = partsOf(text.trim())
  const added = matcher(label, value)
  if (inner.split(/,(?=(?:[^"]*"[^"]*")*[^"]*$)/).some((part) => part.trim() === added)) return text
  if (name === value && label === '__name__') return text
  return `${start}{${inner === '' ? added : `${inner}, ${added}`}}`
}

/** Splits a selector into the text before its braces, the text in them, and the metric name. */
function partsOf(text: string): [string, string, string] {
  const open = text.indexOf('{')
  if (open === -1) return [text, '', text]
  const inner = text.slice(open + 1, text.endsWith('}') ? -1 : undefined).trim()
  return [text.slice(0, open), inner.replace(/,$/, ''), text.slice(0, open)]
}

export interface Graph {
  title: string
  expr: string
}

/** Suggested queries for a metric, the most useful first. */
export function graphsOf({ name, type }: Metric): [Graph, ...Graph[]] {
  const selector = selectorOf(name)
  const plain = { title: 'Value', expr: selector }
  const rates = { title: 'Rate', expr: `rate(${selector}[${WINDOW}])` }
  if (name.endsWith('_bucket')) {
    const by = `sum by (le) (rate(${selector}[${WINDOW}]))`
    return [{ title: 'p99', expr: `histogram_quantile(0.99, ${by})` }, { title: 'Heatmap', expr: by }, rates]
  }
  if ((type === 'histogram' || type === 'summary') && /_(count|sum)$/.test(name)) return [rates, plain]
  if (type === 'histogram' || type === 'gaugehistogram') {
    const sum = `sum(rate(${selector}[${WINDOW}]))`
    return [
      { title: 'p99', expr: `histogram_quantile(0.99, ${sum})` },
      { title: 'Heatmap', expr: sum },
    ]
  }
  if (type === 'counter' || (type === undefined && /_(total|count|sum)$/.test(name))) return [rates, plain]
  return [plain]
}
