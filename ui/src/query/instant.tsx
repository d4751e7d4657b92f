// An instant query's result as a table: a column for each label, or each series as text, as always on a phone.
import type { ComponentChildren } from 'preact'
import { useMemo } from 'preact/hooks'
import type { InstantSeries, Labels, Moment, MomentHistogram, Result } from '../api/query'
import { number } from '../api/columns'
import { CopyButton, copyOnClick } from '../ui/copy'
import { useIsNarrow } from '../ui/narrow'
import { type Column, Table } from '../ui/table'
import { counted } from '../ui/units'
import { asSpreadsheetText } from './csv'
import { Histogram } from './histogram'
import { labelValue, matcherText, moment, selectorParts, seriesText } from './text'

/** With more labels than this, series are shown as text. */
const COLUMNS_MAX = 30
/** Samples of one series that a range vector's row shows. */
const SAMPLES_SHOWN = 50

interface Row {
  labels: Labels
  sort: number
  cell: ComponentChildren
}

function row({ metric, value, histogram }: InstantSeries): Row {
  if (histogram)
    return { labels: metric, sort: Number(histogram[1].count), cell: <Histogram histogram={histogram[1]} /> }
  const text = value?.[1] ?? ''
  return { labels: metric, sort: number(text), cell: text }
}

function Samples({ samples, utc }: { samples: (Moment | MomentHistogram)[]; utc: boolean }) {
  const hidden = samples.length - SAMPLES_SHOWN
  return (
    <div class="samples">
      {hidden > 0 && <span class="muted">{counted(hidden, 'earlier sample')}, then</span>}
      {samples.slice(-SAMPLES_SHOWN).map(([seconds, value]) => (
        <div key={seconds}>
          {typeof value === 'string' ? value : <Histogram histogram={value} />}{' '}
          <span class="muted">{moment(seconds * 1000, utc)}</span>
        </div>
      ))}
    </div>
  )
}

/** A label's value in its column. A click copies the matcher, or for the metric name a selector. */
function LabelCell({ name, value }: { name: string; value: string }) {
  if (value === '') return null
  const copied = name === '__name__' ? seriesText({ __name__: value }) : matcherText(name, value)
  return (
    <span class="verbatim">
      <span {...copyOnClick(copied)}>{value}</span>
    </span>
  )
}

/** The text of `seriesText`, in which a click copies the metric name or a matcher. */
function SeriesCell({ labels }: { labels: Labels }) {
  const { head, matchers } = selectorParts(labels)
  const copying = (text: string) => <span {...copyOnClick(text)}>{text}</span>
  return (
    <code class="verbatim">
      {head !== '' && copying(head)}
      {(head === '' || matchers.length > 0) && ['{', <wbr />, matchers.map((one, at) => [at > 0 && ', ', copying(one)]), '}']}
    </code>
  )
}

function rowsOf(result: Result, utc: boolean): Row[] {
  if (result.resultType === 'vector') return result.result.map(row)
  if (result.resultType !== 'matrix') return []
  return result.result.map(({ metric, values = [], histograms = [] }) => {
    const samples = [...values, ...histograms].sort(([a], [b]) => a - b)
    const last = samples.at(-1)?.[1] ?? ''
    const sort = typeof last === 'string' ? number(last) : Number(last.count)
    return { labels: metric, sort, cell: <Samples samples={samples} utc={utc} /> }
  })
}

/** All label names: `__name__` first, then by the number of series that have them. */
export function labelColumns(all: readonly Labels[]): string[] {
  const counts = new Map<string, number>()
  for (const labels of all) for (const name of Object.keys(labels)) counts.set(name, (counts.get(name) ?? 0) + 1)
  const order = (name: string) => (name === '__name__' ? Infinity : (counts.get(name) ?? 0))
  return [...counts.keys()].sort((a, b) => order(b) - order(a) || (a < b ? -1 : 1))
}

/** For spreadsheets: a line for each series, with tabs between label values. */
function tabbed(rows: readonly Row[]): string {
  const names = labelColumns(rows.map(({ labels }) => labels))
  const clean = (text = '') => asSpreadsheetText(text.replace(/[\t\r\n]/g, ' '))
  const lines = rows.map(({ labels, sort }) => [...names.map((name) => clean(labelValue(labels, name))), String(sort)])
  return [[...names.map(clean), 'value'], ...lines].map((line) => line.join('\t')).join('\n')
}

interface InstantProps {
  result: Result
  asText: boolean
  utc: boolean
}

export function Instant({ result, asText, utc }: InstantProps) {
  const rows = useMemo(() => rowsOf(result, utc), [result, utc])
  const isNarrow = useIsNarrow()
  const columns = useMemo(() => {
    const names = labelColumns(rows.map(({ labels }) => labels))
    const value: Column<Row> = {
      name: 'value',
      title: 'Value',
      numeric: true,
      by: (one) => one.sort,
      cell: (one) => one.cell,
    }
    const series: Column<Row> = {
      name: 'series',
      title: 'Series',
      by: ({ labels }) => seriesText(labels),
      cell: ({ labels }) => <SeriesCell labels={labels} />,
    }
    if (asText || isNarrow || names.length > COLUMNS_MAX || names.length === 0) return [series, value]
    const labels = names.map((name): Column<Row> => ({
      name: `label ${name}`,
      title: name === '__name__' ? 'Metric' : name,
      by: (one) => labelValue(one.labels, name),
      cell: (one) => <LabelCell name={name} value={labelValue(one.labels, name)} />,
    }))
    return [...labels, value]
  }, [rows, asText, isNarrow])
  if (result.resultType === 'scalar' || result.resultType === 'string') {
    return (
      <p class="single">
        <code>{result.result[1]}</code> <span class="muted">{result.resultType}</span>
      </p>
    )
  }
  return (
    <div class="instant">
      <Table
        caption="Result"
        columns={columns}
        rows={rows}
        keyOf={({ labels }) => seriesText(labels)}
        empty="No series has a value at this time. The graph may show earlier ones."
      />
      {rows.length > 0 && <CopyButton text={() => tabbed(rows)} label="Copy table" title="Copy for a spreadsheet" />}
    </div>
  )
}
