// The Query view: expressions, their results and the time range. All state is in the URL.
import { useCallback, useContext, useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { ScopeKey } from '../ui/fetch'
import { IconButton } from '../ui/icon'
import { go } from '../ui/router'
import { readStored, store } from '../ui/stored'
import type { ViewProps } from '../views'
import { CombinedGraph } from './combined'
import type { Source } from './merge'
import { type PanelActions, PanelCard } from './panel'
import './query.css'
import { type Page, PANELS_MAX, type Panel, newPanel, readPage, sameTime, writePage } from './state'
import { type Span, formatDuration } from './time'
import { TimeBar } from './timebar'

const REFRESHES = [5_000, 10_000, 30_000, 60_000, 300_000]
const UNDO_MAX = 50

/** Stable keys for the panels, so that each keeps its result when they are reordered. */
function useKeys(count: number) {
  const keys = useRef<number[]>([])
  const last = useRef(0)
  const next = () => ++last.current
  while (keys.current.length < count) keys.current.push(next())
  keys.current.length = count
  return { keys, next }
}

/** The results that panels contribute to the combined graph, in the order of the page. */
function useSources() {
  const [sources, setSources] = useState<readonly Source[]>([])
  const contribute = useCallback((source: Source) => {
    setSources((last) => [...last, source].sort((a, b) => a.number - b.number))
    return () => setSources((last) => last.filter((one) => one !== source))
  }, [])
  return { sources, contribute }
}

const swap = <T,>(list: readonly T[], at: number, to: number): T[] => {
  const next = [...list]
  const [moved] = next.splice(at, 1)
  if (moved !== undefined) next.splice(to, 0, moved)
  return next
}

const asGraph = (panel: Panel): Panel => ({ ...panel, tab: 'graph' })

export function QueryView({ params }: ViewProps) {
  const page = readPage(params)
  const { panels, refresh } = page
  const { keys, next } = useKeys(panels.length)
  const [ranAt, setRanAt] = useState(0)
  // Another scope runs all expressions again, up to the present.
  const scope = useContext(ScopeKey)
  const scopeChosenAt = useMemo(() => Date.now(), [scope])
  const [utc, setUtc] = useState(readStored('utc') === '1')
  const [oneTime, setOneTime] = useState(true)
  const [undos, setUndos] = useState<Span[][]>([])
  const { sources, contribute } = useSources()
  const combined = page.combined === true && panels.length > 1
  const together = combined || (oneTime && sameTime(panels))
  const [first = newPanel] = panels
  const synced = panels.map((panel) => ({ ...panel, span: first.span, step: first.step }))

  const runAll = useCallback(() => setRanAt(Date.now()), [])
  const follows = panels.some(({ span }) => span.end === null)
  useEffect(() => {
    if (refresh === null || !follows) return
    const timer = setInterval(() => !document.hidden && runAll(), refresh)
    return () => clearInterval(timer)
  }, [refresh, follows])

  const show = (changes: Partial<Page>) => go(writePage({ ...page, ...changes }))
  const replace = (at: number, change: (panel: Panel) => Panel) =>
    show({ panels: panels.map((panel, index) => (together || index === at ? change(panel) : panel)) })
  const setSpan = (at: number) => (span: Span) => {
    setUndos([...undos, panels.map((panel) => panel.span)].slice(-UNDO_MAX))
    if (span.end === null) runAll()
    replace(at, (panel) => ({ ...panel, span }))
  }
  const setStep = (at: number) => (step: number | null) => replace(at, (panel) => ({ ...panel, step }))
  const undo = () => {
    const spans = undos.at(-1)
    if (!spans) return
    setUndos(undos.slice(0, -1))
    show({ panels: panels.map((panel, at) => ({ ...panel, span: spans[at] ?? panel.span })) })
  }
  const reorder = (at: number, to: number) => {
    keys.current = swap(keys.current, at, to)
    show({ panels: swap(panels, at, to) })
  }

  const actionsOf = (at: number): PanelActions => ({
    change: (panel) => show({ panels: panels.with(at, panel) }),
    duplicate: () => {
      keys.current.splice(at + 1, 0, next())
      show({ panels: panels.toSpliced(at + 1, 0, panels[at] ?? newPanel).slice(0, PANELS_MAX) })
    },
    remove: () => {
      keys.current.splice(at, 1)
      show({ panels: panels.toSpliced(at, 1) })
    },
    up: at > 0 ? () => reorder(at, at - 1) : undefined,
    down: at < panels.length - 1 ? () => reorder(at, at + 1) : undefined,
    span: setSpan(at),
    step: setStep(at),
    undo,
  })

  return (
    <>
      <div class="row query-bar">
        {together && <TimeBar span={first.span} step={first.step} utc={utc} onSpan={setSpan(0)} onStep={setStep(0)} />}
        <IconButton
          icon="undo"
          title="Previous time range (or double-click a graph)"
          disabled={undos.length === 0}
          onClick={undo}
        />
        {panels.length > 1 && (
          <button
            type="button"
            class="quiet"
            aria-pressed={combined}
            title="Draw all expressions in one graph"
            onClick={() => {
              // Panels that were run at different times can have different grids.
              if (!combined) runAll()
              show({ panels: combined ? synced : synced.map(asGraph), combined: !combined })
            }}
          >
            One graph
          </button>
        )}
        {panels.length > 1 && !combined && (
          <button
            type="button"
            class="quiet"
            aria-pressed={together}
            title="Use the same time range for all graphs"
            onClick={() => {
              setOneTime(!together)
              if (!together) show({ panels: synced })
            }}
          >
            Sync time ranges
          </button>
        )}
        <span class="grow" />
        <label class="labeled">
          Refresh
          <select
            value={refresh ?? ''}
            onChange={({ currentTarget: { value } }) => show({ refresh: value === '' ? null : Number(value) })}
          >
            <option value="">off</option>
            {REFRESHES.map((ms) => (
              <option key={ms} value={ms}>
                {formatDuration(ms)}
              </option>
            ))}
          </select>
        </label>
        <button
          type="button"
          class="quiet"
          title="Time zone"
          onClick={() => {
            store('utc', utc ? '0' : '1')
            setUtc(!utc)
          }}
        >
          {utc ? 'UTC' : 'Local time'}
        </button>
        {panels.length > 1 && (
          <button type="button" onClick={runAll}>
            Run all
          </button>
        )}
      </div>
      {panels.map((panel, at) => (
        <PanelCard
          key={keys.current[at]}
          panel={panel}
          number={at + 1}
          isOnly={panels.length === 1}
          ranAt={Math.max(ranAt, scopeChosenAt)}
          utc={utc}
          ownTime={!together}
          actions={actionsOf(at)}
          combined={combined ? { contribute, runAll } : undefined}
        />
      ))}
      {combined && <CombinedGraph sources={sources} panel={first} actions={actionsOf(0)} utc={utc} />}
      <button
        type="button"
        disabled={panels.length >= PANELS_MAX}
        onClick={() => {
          const { language } = panels.at(-1) ?? first
          show({ panels: [...panels, { ...newPanel, language, span: first.span, step: first.step }] })
        }}
      >
        Add an expression
      </button>
    </>
  )
}
