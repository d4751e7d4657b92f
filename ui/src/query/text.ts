// Formats numbers and series.
import type { Labels } from '../api/query'

const PREFIXES: readonly [factor: number, name: string][] = [
  [1e24, 'Y'],
  [1e21, 'Z'],
  [1e18, 'E'],
  [1e15, 'P'],
  [1e12, 'T'],
  [1e9, 'G'],
  [1e6, 'M'],
  [1e3, 'k'],
  [1, ''],
  [1e-3, 'm'],
  [1e-6, 'µ'],
  [1e-9, 'n'],
]

/** Prometheus' spelling of a number that is not finite. */
export function special(value: number): string | null {
  if (Number.isNaN(value)) return 'NaN'
  if (Number.isFinite(value)) return null
  return value > 0 ? '+Inf' : '-Inf'
}

/** A number for an axis or a legend: few digits and a prefix, `83.83M`. */
export function short(value: number, digits = 4): string {
  const name = special(value)
  if (name !== null) return name
  const size = Math.abs(value)
  if (size === 0) return '0'
  // Thousandths are read more easily than milli.
  const [factor, prefix] = (size >= 0.001 && size < 1 ? undefined : PREFIXES.find(([factor]) => size >= factor)) ?? [
    1,
    '',
  ]
  if (size < 1e-9 || size >= 1e27) return value.toExponential(digits - 1)
  return Number((value / factor).toPrecision(digits)).toString() + prefix
}

/** Tick labels with enough digits to tell them apart. Null values get no label. */
export function ticks(values: readonly (number | null)[]): string[] {
  const numbers = values.filter((value) => value !== null)
  const digits = [3, 4, 5, 6, 7, 8].find(
    (few) => new Set(numbers.map((value) => short(value, few))).size === numbers.length,
  )
  return values.map((value) => (value === null ? '' : short(value, digits ?? 9)))
}

/** A number with 12 significant digits and thousands separators. */
export function full(value: number): string {
  const name = special(value)
  if (name !== null) return name
  const text = String(Number(value.toPrecision(12)))
  const [, sign = '', whole = '', rest = ''] = /^(-?)(\d+)(.*)$/.exec(text) ?? []
  return sign + whole.replace(/\B(?=(\d{3})+$)/g, '\u202f') + rest
}

export const PLAIN_METRIC = /^[a-zA-Z_:][a-zA-Z0-9_:]*$/
export const PLAIN_LABEL = /^[a-zA-Z_][a-zA-Z0-9_]*$/

const quote = (text: string) => JSON.stringify(text)

/** Empty for a missing label, even one named `constructor`. */
export function labelValue(labels: Labels, name: string): string {
  return Object.hasOwn(labels, name) ? (labels[name] ?? '') : ''
}

/** Labels without the name, sorted. */
export function pairsOf(labels: Labels): [name: string, value: string][] {
  return Object.entries(labels)
    .filter(([name]) => name !== '__name__')
    .sort(([a], [b]) => (a < b ? -1 : 1))
}

/** Formats a label as a PromQL matcher, such as `job="api"`. */
export function matcherText(name: string, value: string): string {
  return `${PLAIN_LABEL.test(name) ? name : quote(name)}=${quote(value)}`
}

/** The parts of a series' selector: the metric name before the braces, which may be empty, and the matchers in them. */
export function selectorParts(labels: Labels): { head: string; matchers: string[] } {
  const name = labels.__name__ ?? ''
  const matchers = pairsOf(labels).map(([key, value]) => matcherText(key, value))
  if (name !== '' && !PLAIN_METRIC.test(name)) matchers.unshift(quote(name))
  return { head: PLAIN_METRIC.test(name) ? name : '', matchers }
}

/** Formats a series as a PromQL selector. */
export function seriesText(labels: Labels): string {
  const { head, matchers } = selectorParts(labels)
  if (matchers.length === 0) return head || '{}'
  return `${head}{${matchers.join(', ')}}`
}

/** The labels that all series have with the same value. */
export function commonLabels(series: readonly Labels[]): Labels {
  const [first, ...others] = series
  if (!first || others.length === 0) return {}
  const common = { ...first }
  for (const labels of others) {
    for (const name of Object.keys(common)) if (labels[name] !== common[name]) Reflect.deleteProperty(common, name)
  }
  return common
}

/** A series' name in the legend: from a `{{label}}` pattern, or else the labels that differ between series. */
export function legendText(labels: Labels, common: Labels, pattern: string): string {
  if (pattern !== '') return pattern.replace(/\{\{\s*([^{}]+?)\s*\}\}/g, (_, name: string) => labelValue(labels, name))
  const own = Object.fromEntries(Object.entries(labels).filter(([name]) => !Object.hasOwn(common, name)))
  return Object.keys(own).length === 0 ? seriesText(labels) : seriesText(own)
}

const clock = (timeZone?: string) =>
  new Intl.DateTimeFormat('en-GB', { timeZone, dateStyle: 'medium', timeStyle: 'medium' })
const [here, universal] = [clock(), clock('UTC')]

/** Formats a time for display. */
export function moment(ms: number, utc: boolean): string {
  return (utc ? universal : here).format(ms)
}
