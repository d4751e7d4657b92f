// One expression with its result.
import { useContext, useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { formatQuery } from '../api/query'
import { ScopeKey, useFetch } from '../ui/fetch'
import { IconButton } from '../ui/icon'
import { ErrorBox, Notice } from '../ui/notice'
import { Link, paramsOf } from '../ui/router'
import { Tabs } from '../ui/tabs'
import {
  type GraphResult,
  type RawResult,
  type TableResult,
  fetchGraph,
  fetchGraphite,
  fetchRaw,
  fetchTable,
} from './result'
import { Download } from './download'
import { Editor } from './editor/editor'
import { Graph, isHeat } from './graph'
import { PathTree } from './graphite/tree'
import { type Hint, hintFor } from './hint'
import { remember } from './history'
import { HistoryMenu } from './historymenu'
import { Instant } from './instant'
import type { Source } from './merge'
import { Figures, Options } from './options'
import { Explain } from './explain'
import { type Problem, problemIn } from './problems'
import { Json, RawSamples } from './raw'
import type { Language, Panel } from './state'
import { hasJoin, subexpressionsOf } from './subexpressions'
import type { Span } from './time'
import { TimeBar } from './timebar'
import { type Trace, TraceTree } from './trace'

export interface PanelActions {
  change: (panel: Panel) => void
  duplicate: () => void
  remove: () => void
  /** Undefined for the first and the last panel. */
  up: (() => void) | undefined
  down: (() => void) | undefined
  span: (span: Span) => void
  step: (step: number | null) => void
  undo: () => void
}

/** A panel's link to the combined graph. */
interface Combined {
  /** Adds a result, and returns the function that removes it. */
  contribute: (source: Source) => () => void
  runAll: () => void
}

interface PanelProps {
  panel: Panel
  number: number
  isOnly: boolean
  /** When all panels were last run. */
  ranAt: number
  utc: boolean
  /** Whether the panel has its own time range. */
  ownTime: boolean
  /** Undefined if the panel draws its own graph. */
  combined: Combined | undefined
  actions: PanelActions
}

const NO_PROBLEMS: readonly Problem[] = []

function problemsOf(
  error: unknown,
  warnings: readonly string[] = [],
  infos: readonly string[] = [],
): readonly Problem[] {
  const found = [
    ...(error instanceof Error ? [problemIn('error', error.message)] : []),
    ...warnings.map((one) => problemIn('warning', one)),
    ...infos.map((one) => problemIn('info', one)),
  ].filter((one) => one !== null)
  return found.length === 0 ? NO_PROBLEMS : found
}

function hintOf({ columns, step }: GraphResult, panel: Panel): Hint | null {
  const heat = isHeat(columns, panel.display)
  return hintFor(panel.expr, columns.native ? 'native' : heat ? 'classic' : 'floats', step)
}

/** The editor's text. Typed text is kept in a ref, so that a key press does not render the result again. */
function useText(expr: string) {
  const typed = useRef(expr)
  const [given, setGiven] = useState({ text: expr })
  const give = (text: string) => {
    typed.current = text
    setGiven({ text })
  }
  useEffect(() => give(expr), [expr])
  return { typed, given, give }
}

interface PanelRequest {
  /** The panel, possibly with one of its subexpressions as `expr`. */
  panel: Panel
  now: number
  /** Whether to load all series, without the usual limit. */
  all: boolean
  width: () => number
}

interface PanelResults {
  graph: GraphResult | undefined
  table: TableResult | undefined
  raw: RawResult | undefined
  error: unknown
  busy: boolean
}

function useResult({ panel, now, all, width }: PanelRequest): PanelResults {
  const { language, expr, tab, hidden, span, step, trace, exemplars } = panel
  const active = tab === 'json' ? 'table' : tab
  const key = (form: typeof active, ...more: unknown[]) =>
    !hidden && expr.trim() !== '' && active === form ? JSON.stringify([expr, span, trace, now, all, ...more]) : null
  const request = () => ({ panel, now, all, width: width() })
  const fetchSeries = language === 'graphite' ? fetchGraphite : fetchGraph
  const graph = useFetch(key('graph', language, step, exemplars), (signal) => fetchSeries(request(), signal))
  const table = useFetch(key('table'), (signal) => fetchTable(request(), signal))
  const raw = useFetch(key('raw'), (signal) => fetchRaw(request(), signal))
  const { error, busy } = { graph, table, raw }[active]
  return { graph: graph.data, table: table.data, raw: raw.data, error, busy }
}

function PanelButtons({ panel, isOnly, actions }: Pick<PanelProps, 'panel' | 'isOnly' | 'actions'>) {
  const { hidden } = panel
  return (
    <>
      <IconButton
        icon={hidden ? 'hidden' : 'eye'}
        title={hidden ? 'Show the result' : 'Hide the result'}
        pressed={hidden}
        onClick={() => actions.change({ ...panel, hidden: !hidden })}
      />
      <IconButton icon="copy" title="Duplicate" onClick={actions.duplicate} />
      {!isOnly && (
        <>
          <IconButton icon="up" title="Move up" disabled={!actions.up} onClick={() => actions.up?.()} />
          <IconButton icon="down" title="Move down" disabled={!actions.down} onClick={() => actions.down?.()} />
          <IconButton icon="close" title="Remove" onClick={actions.remove} />
        </>
      )}
    </>
  )
}

function Notices({ tone, texts = [] }: { tone: 'warn' | 'info'; texts: string[] | undefined }) {
  return (
    <>
      {texts.map((text) => (
        <Notice key={text} tone={tone}>
          {text}
        </Notice>
      ))}
    </>
  )
}

export function PanelCard({ panel, number, isOnly, ranAt, utc, ownTime, combined, actions }: PanelProps) {
  const card = useRef<HTMLElement>(null)
  const { typed, given, give } = useText(panel.expr)
  const [ranHereAt, setRanHereAt] = useState(0)
  const scope = useContext(ScopeKey)
  /** The scope in which the user asked for all series. Another may have far more. */
  const [allIn, setAllIn] = useState<string | null>(null)
  /** The subexpression whose result is shown; null is the whole expression. */
  const [part, setPart] = useState<string | null>(null)
  const [unformatted, setUnformatted] = useState<unknown>(null)
  useEffect(() => {
    setAllIn(null)
    setPart(null)
    setUnformatted(null)
  }, [panel.expr])

  const now = Math.max(ranAt, ranHereAt)
  const shown = part === null ? panel : { ...panel, expr: part }
  const width = () => card.current?.clientWidth ?? innerWidth
  const found = useResult({ panel: shown, now, all: allIn === scope, width })
  const result = found.graph ?? found.table ?? found.raw
  const error = unformatted ?? found.error
  const problems = useMemo(
    () => (part === null ? problemsOf(error, result?.warnings, result?.infos) : NO_PROBLEMS),
    [error, result, part],
  )

  // A layout effect replaces the result within one render, so the graph keeps its selected series.
  useLayoutEffect(
    () => found.graph && combined?.contribute({ number, panel: shown, result: found.graph }),
    [combined?.contribute, found.graph, number, shown.legend],
  )

  const { language, branch } = panel
  const run = (to = typed.current, toBranch = branch) => {
    remember(language, to)
    give(to)
    if (combined) combined.runAll()
    else setRanHereAt(Date.now())
    setPart(null)
    if (to !== panel.expr || toBranch !== branch) actions.change({ ...panel, expr: to, branch: toBranch })
  }
  const setLanguage = (to: Language) => {
    const expr = typed.current
    give(expr)
    setPart(null)
    setUnformatted(null)
    const graphOnly = { tab: 'graph', display: 'auto', parts: false } as const
    actions.change({ ...panel, ...graphOnly, language: to, expr, branch: expr.trim() === '' ? '' : null })
  }
  const setBranch = (to: string | null) => actions.change({ ...panel, branch: to })
  const format = () => {
    formatQuery(typed.current).then(
      (formatted) => {
        setUnformatted(null)
        give(formatted)
      },
      (failure: unknown) => setUnformatted(failure),
    )
  }

  return (
    <section class="panel query" ref={card} aria-label={`Expression ${number}`} aria-busy={found.busy}>
      <div class="query-head">
        <select
          class="language"
          aria-label="Query language"
          value={language}
          onChange={(event) => setLanguage(event.currentTarget.value as Language)}
        >
          <option value="promql">PromQL</option>
          <option value="graphite">Graphite</option>
        </select>
        <Editor
          key={language}
          language={language}
          label={`Expression ${number}`}
          given={given}
          problems={problems}
          onChange={(text) => (typed.current = text)}
          onRun={() => run()}
          focus={panel.expr === '' && isOnly}
        />
        <div class="query-buttons">
          <button type="button" class="main" title="Run (Enter)" onClick={() => run()}>
            Run
          </button>
          <HistoryMenu language={language} onChoose={run} />
          {language === 'promql' ? (
            <IconButton icon="format" title="Format the expression" onClick={format} />
          ) : (
            <IconButton
              icon="tree"
              title="Browse paths"
              pressed={branch !== null}
              onClick={() => setBranch(branch === null ? '' : null)}
            />
          )}
          <span class="grow" />
          <PanelButtons {...{ panel, isOnly, actions }} />
        </div>
      </div>
      {branch !== null && <PathTree branch={branch} target={panel.expr} onBranch={setBranch} onLeaf={run} />}
      <ErrorBox error={error} />
      <Notices tone="warn" texts={result?.warnings} />
      <Notices tone="info" texts={result?.infos} />
      {panel.expr.trim() === '' && isOnly && language === 'promql' && (
        <p class="muted empty">
          Type an expression, or find a metric under <Link params={paramsOf('explore')}>Explore</Link>.
        </p>
      )}
      {!panel.hidden && panel.expr.trim() !== '' && (
        <>
          {ownTime && (
            <TimeBar span={panel.span} step={panel.step} utc={utc} onSpan={actions.span} onStep={actions.step} />
          )}
          <ResultView
            {...{ panel, now, width, found, part, utc, actions }}
            tag={combined && `#${number}`}
            onPart={setPart}
            onAll={() => setAllIn(scope)}
            onRun={run}
          />
        </>
      )}
    </section>
  )
}

interface ResultViewProps {
  panel: Panel
  now: number
  width: () => number
  found: PanelResults
  part: string | null
  utc: boolean
  actions: PanelActions
  /** How the combined graph names this expression, if it draws the result. */
  tag: string | undefined
  onPart: (part: string | null) => void
  onAll: () => void
  onRun: (expr: string) => void
}

function ResultView({ panel, now, width, found, part, utc, actions, tag, onPart, onAll, onRun }: ResultViewProps) {
  const { graph, table, raw } = found
  const result = graph ?? table ?? raw
  const isPromql = panel.language === 'promql'
  const hint = graph && part === null && isPromql ? hintOf(graph, panel) : null
  const shown = part ?? panel.expr
  const isEmpty = (graph?.columns.labels ?? table?.result.result)?.length === 0
  const isEmptyJoin = isPromql && isEmpty && subexpressionsOf(shown).some(hasJoin)
  return (
    <>
      <div class="row query-form">
        <div class="row query-options">
          {tag && <b>{tag}</b>}
          {isPromql && (
            <Tabs
              label="Result format"
              tabs={[
                { name: 'graph', title: 'Graph' },
                { name: 'table', title: 'Table' },
                { name: 'raw', title: 'Raw samples', hint: 'The stored samples of the selectors, not evaluated' },
                { name: 'json', title: 'JSON', hint: 'The instant query’s result as the API returns it' },
              ]}
              selected={panel.tab}
              onSelect={(tab) => actions.change({ ...panel, tab })}
            />
          )}
          <Options panel={panel} change={actions.change} isCombined={tag !== undefined} />
          {result && <Download result={result} byName={!isPromql} />}
        </div>
        {result && <Figures result={result} />}
      </div>
      {isPromql && panel.parts && panel.tab !== 'raw' && (
        <Explain
          {...{ panel, now, width }}
          chosen={shown}
          onChoose={(text) => onPart(text === shown || text === panel.expr ? null : text)}
        />
      )}
      {result?.cut && (
        <Notice tone="warn">
          Not all series were loaded.{' '}
          <button type="button" class="quiet" onClick={onAll}>
            Load all
          </button>
        </Notice>
      )}
      {hint && (
        <p class="hint muted">
          {hint.text}{' '}
          <button type="button" class="quiet" onClick={() => onRun(hint.expr)}>
            Show <code>{hint.expr}</code>
          </button>
        </p>
      )}
      {isEmptyJoin && !panel.parts && (
        <p class="muted empty">
          The result is empty.{' '}
          <button type="button" onClick={() => actions.change({ ...panel, parts: true })}>
            Show why
          </button>
        </p>
      )}
      {graph && isEmpty && !isEmptyJoin && <p class="muted empty">No series has samples in this range.</p>}
      {!tag && graph !== undefined && graph.columns.labels.length > 0 && (
        <Graph {...graph} panel={{ ...panel, expr: shown }} utc={utc} onSpan={actions.span} onUndo={actions.undo} />
      )}
      {table && panel.tab === 'table' && !isEmptyJoin && <Instant result={table.result} asText={panel.asText} utc={utc} />}
      {table && panel.tab === 'json' && <Json result={table.result} />}
      {raw && <RawSamples result={raw} utc={utc} />}
      {panel.trace && result?.trace !== undefined && <TraceTree trace={result.trace as Trace} />}
    </>
  )
}
