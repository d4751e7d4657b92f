// Results without evaluation or layout: stored samples with their own timestamps, and the API's JSON.
import { useMemo, useState } from 'preact/hooks'
import { number } from '../api/columns'
import type { Moment, MomentHistogram, RangeSeries, Result } from '../api/query'
import { CopyButton } from '../ui/copy'
import { type Column, Table } from '../ui/table'
import { counted } from '../ui/units'
import { asSpreadsheetText } from './csv'
import { Histogram } from './histogram'
import type { RawResult } from './result'
import { seriesText } from './text'
import { toField } from './timebar'

/** Longer JSON is cut on the screen, but copied whole. */
const JSON_CHARS_SHOWN = 200_000

type Sample = Moment | MomentHistogram

function samplesOf({ values = [], histograms = [] }: RangeSeries): Sample[] {
  return [...values, ...histograms].sort(([a], [b]) => a - b)
}

function timeText(seconds: number, utc: boolean): string {
  const ms = Math.round(seconds * 1000)
  return `${toField(ms, utc)}.${String(new Date(ms).getUTCMilliseconds()).padStart(3, '0')}`
}

/** One line for each sample, with tabs between series, Unix time and value. */
function tabbed(all: readonly RangeSeries[]): string {
  const lines = all.flatMap((series) => {
    const name = asSpreadsheetText(seriesText(series.metric))
    const text = (value: Sample[1]) => (typeof value === 'string' ? value : JSON.stringify(value))
    return samplesOf(series).map(([seconds, value]) => `${name}\t${seconds}\t${text(value)}`)
  })
  return ['series\ttimestamp\tvalue', ...lines].join('\n')
}

function RawSeries({ series, isFirst, utc }: { series: RangeSeries; isFirst: boolean; utc: boolean }) {
  const [open, setOpen] = useState(isFirst)
  const samples = useMemo(() => samplesOf(series), [series])
  const name = seriesText(series.metric)
  const columns: Column<Sample>[] = [
    { name: 'Time', by: ([seconds]) => seconds, cell: ([seconds]) => timeText(seconds, utc) },
    {
      name: 'Value',
      numeric: true,
      by: ([, value]) => number(typeof value === 'string' ? value : value.count),
      cell: ([, value]) => (typeof value === 'string' ? value : <Histogram histogram={value} />),
    },
  ]
  return (
    <details open={open} onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary>
        <code>{name}</code> <span class="muted">{counted(samples.length, 'sample')}</span>
      </summary>
      {open && (
        <Table
          caption={`Samples of ${name}`}
          columns={columns}
          rows={samples}
          keyOf={([seconds]) => seconds}
          sorted={{ column: 'Time', down: true }}
        />
      )}
    </details>
  )
}

export function RawSamples({ result: { selectors, series }, utc }: { result: RawResult; utc: boolean }) {
  if (selectors.length === 0) return <p class="muted empty">The expression has no series selector.</p>
  return (
    <div class="raw">
      <p class="muted">
        {series.length === 0 ? 'No stored' : 'Stored'} samples of <code>{selectors.join(', ')}</code>
      </p>
      {series.map((one, at) => (
        <RawSeries key={at} series={one} isFirst={at === 0} utc={utc} />
      ))}
      {series.length > 0 && (
        <CopyButton text={() => tabbed(series)} label="Copy samples" title="Copy for a spreadsheet" />
      )}
    </div>
  )
}

export function Json({ result }: { result: Result }) {
  const text = useMemo(() => JSON.stringify(result, null, 2), [result])
  return (
    <>
      <pre class="json" role="region" aria-label="JSON" tabIndex={0}>
        {text.length > JSON_CHARS_SHOWN ? `${text.slice(0, JSON_CHARS_SHOWN)}\n… (copy it to get the rest)` : text}
      </pre>
      <CopyButton text={text} label="Copy JSON" title="Copy the data of /api/v1/query" />
    </>
  )
}
