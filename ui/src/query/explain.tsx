// Explain: the series that each subexpression returns, to see where series come from and where they are lost.
import { useMemo } from 'preact/hooks'
import { type Labels, queryInstant } from '../api/query'
import { queryRange } from '../api/range'
import { useFetch } from '../ui/fetch'
import { ErrorBox } from '../ui/notice'
import { counted } from '../ui/units'
import { labelColumns } from './instant'
import { Mismatch } from './mismatch'
import { gridOf } from './result'
import type { Panel } from './state'
import { type Join, type Subexpression, subexpressionsOf } from './subexpressions'

const SERIES_MAX = 1000
const LABELS_SHOWN = 6
const NO_SERIES = 'no series'

/** How many values each label has: `instance 3, mode 8`. */
export function spread(all: readonly Labels[]): string {
  const names = labelColumns(all).filter((name) => name !== '__name__')
  const texts = names.map((name) => `${name} ${new Set(all.map((labels) => labels[name])).size}`)
  const more = texts.length > LABELS_SHOWN ? [counted(texts.length - LABELS_SHOWN, 'more label')] : []
  return [...texts.slice(0, LABELS_SHOWN), ...more].join(', ')
}

/** What a subexpression returns. */
interface Summary {
  count: string
  labels: string
  series: readonly Labels[]
}

function summaryOf(all: readonly Labels[]): Summary {
  const cut = all.length >= SERIES_MAX ? ' or more' : ''
  return { count: all.length === 0 ? NO_SERIES : `${all.length}${cut} series`, labels: spread(all), series: all }
}

/** Evaluates a subexpression at the same times as the panel's result, so that the two agree. */
async function evaluate(
  part: Pick<Subexpression, 'text' | 'isRange'>,
  { panel, now, width }: TreeProps,
  signal: AbortSignal,
): Promise<Summary> {
  const common = { query: part.text, limit: SERIES_MAX }
  if (panel.tab === 'graph') {
    const { start, end, step } = gridOf(panel, now, width())
    const query = part.isRange ? `last_over_time(${part.text})` : part.text
    const seconds = { start: start / 1000, end: end / 1000, step: step / 1000 }
    const { data } = await queryRange({ ...common, query, ...seconds }, signal)
    return summaryOf(data.labels)
  }
  const { data } = await queryInstant({ ...common, time: (panel.span.end ?? now) / 1000, signal })
  if (data.resultType === 'scalar' || data.resultType === 'string')
    return { count: data.result[1], labels: data.resultType, series: [] }
  return summaryOf(data.result.map(({ metric }) => metric))
}

interface TreeProps {
  panel: Panel
  now: number
  /** The width of the graph in pixels. */
  width: () => number
  chosen: string
  onChoose: (text: string) => void
}

function keyOf(text: string, { panel, now }: TreeProps): string {
  return JSON.stringify([text, panel.tab === 'graph', panel.span, panel.step, now])
}

function EmptyJoin({ join, ...rest }: TreeProps & { join: Join }) {
  const { data, error } = useFetch(keyOf(JSON.stringify(join), rest), async (signal) => {
    const seriesOf = async (text: string) => (await evaluate({ text, isRange: false }, rest, signal)).series
    const [left, right] = await Promise.all([seriesOf(join.left), seriesOf(join.right)])
    return { left, right }
  })
  return data ? <Mismatch join={join} sides={data} seriesMax={SERIES_MAX} /> : <ErrorBox error={error} />
}

function Row({ part, ...rest }: TreeProps & { part: Subexpression }) {
  const { chosen, onChoose } = rest
  const { data, error } = useFetch(keyOf(part.text, rest), (signal) => evaluate(part, rest, signal))
  return (
    <li>
      <button
        type="button"
        class="part"
        aria-pressed={part.text === chosen}
        title="Show the result of this subexpression"
        onClick={() => onChoose(part.text)}
      >
        <code>{part.text}</code>
        <span class={data?.count === NO_SERIES || error ? 'part-none' : 'part-count'}>
          {error instanceof Error ? error.message : (data?.count ?? '…')}
        </span>
        <span class="muted">{data?.labels}</span>
      </button>
      {part.join && data?.count === NO_SERIES && <EmptyJoin join={part.join} {...rest} />}
      {part.parts.length > 0 && <Tree parts={part.parts} {...rest} />}
    </li>
  )
}

function Tree({ parts, ...rest }: TreeProps & { parts: readonly Subexpression[] }) {
  return (
    <ul class="parts">
      {parts.map((part, at) => (
        <Row key={`${at} ${part.text}`} part={part} {...rest} />
      ))}
    </ul>
  )
}

export function Explain(props: TreeProps) {
  const { expr } = props.panel
  const parts = useMemo(() => subexpressionsOf(expr), [expr])
  return <Tree parts={parts} {...props} />
}
