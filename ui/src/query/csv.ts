// Results as CSV (RFC 4180). A series is one cell with its selector, so that no spreadsheet takes a label value for a
// number or a date.
import type { Columns } from '../api/columns'
import type { Labels, Moment, MomentHistogram, Result } from '../api/query'
import { escapeBidi } from '../ui/bidi'
import { seriesText, special } from './text'

/** Where a spreadsheet may see the start of a formula. In many locales it also splits cells at semicolons. */
const FORMULA = /(^|[;\t\r\n])(?=[\s"]*[=+\-@＝＋－＠])/g

/** Keeps a spreadsheet from evaluating a user's text. */
export function asSpreadsheetText(text: string): string {
  return escapeBidi(text).replace(FORMULA, "$1'")
}

const textCell = (text: string) => `"${asSpreadsheetText(text).replaceAll('"', '""')}"`
const timeCell = (seconds: number) => new Date(Math.round(seconds * 1000)).toISOString()
const numberCell = (value: number) => (Number.isNaN(value) ? '' : (special(value) ?? String(value)))
const join = (rows: readonly string[][]) => rows.map((row) => `${row.join()}\r\n`).join('')

/** A row for each step and a column for each series. Gaps are empty. */
export function graphCsv({ labels, values, start, step, steps }: Columns, nameOf: (labels: Labels) => string): string {
  const rows = Array.from({ length: steps }, (_, at) => {
    const numbers = labels.map((_, series) => values[series * steps + at] ?? NaN)
    return [timeCell(start + at * step), ...numbers.map(numberCell)]
  })
  return join([['time', ...labels.map((one) => textCell(nameOf(one)))], ...rows])
}

function sampleRows(labels: Labels, samples: readonly (Moment | MomentHistogram | undefined)[]): string[][] {
  const series = textCell(seriesText(labels))
  return samples
    .filter((sample) => sample !== undefined)
    .sort(([a], [b]) => a - b)
    .map(([at, value]) => [series, timeCell(at), typeof value === 'string' ? value : textCell(JSON.stringify(value))])
}

function rowsOf({ resultType, result }: Result): string[][] {
  switch (resultType) {
    case 'vector':
      return result.flatMap(({ metric, value, histogram }) => sampleRows(metric, [value, histogram]))
    case 'matrix':
      return result.flatMap(({ metric, values = [], histograms = [] }) => sampleRows(metric, [...values, ...histograms]))
    case 'scalar':
      return sampleRows({}, [result])
    case 'string':
      return [[textCell('{}'), timeCell(result[0]), textCell(result[1])]]
  }
}

/** A row for each sample. A native histogram is the API's JSON. */
export function samplesCsv(result: Result): string {
  return join([['series', 'time', 'value'], ...rowsOf(result)])
}
