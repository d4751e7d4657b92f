// The button that saves a result as a CSV file.
import type { Labels } from '../api/query'
import { graphCsv, samplesCsv } from './csv'
import type { GraphResult, RawResult, TableResult } from './result'
import { seriesText } from './text'

/** Without it, Excel does not read the file as UTF-8. */
const BYTE_ORDER_MARK = '\ufeff'
/** The browser reads the file some time after the click. */
const KEEP_MS = 60_000

interface DownloadProps {
  result: GraphResult | TableResult | RawResult
  /** Whether `__name__` alone identifies a series of the graph. */
  byName: boolean
}

function csvOf({ result, byName }: DownloadProps): string {
  const nameOf = (labels: Labels) => (byName ? (labels.__name__ ?? '') : seriesText(labels))
  if ('columns' in result) return graphCsv(result.columns, nameOf)
  return samplesCsv('series' in result ? { resultType: 'matrix', result: result.series } : result.result)
}

export function Download(props: DownloadProps) {
  const { cut } = props.result
  const save = () => {
    const link = document.createElement('a')
    link.href = URL.createObjectURL(new Blob([BYTE_ORDER_MARK, csvOf(props)], { type: 'text/csv' }))
    link.download = cut ? 'm3ring-partial.csv' : 'm3ring.csv'
    link.click()
    setTimeout(() => URL.revokeObjectURL(link.href), KEEP_MS)
  }
  return (
    <button type="button" class="quiet" title="Download the loaded series as a CSV file" onClick={save}>
      {cut ? 'CSV (partial)' : 'CSV'}
    </button>
  )
}
