// The expression editor: CodeMirror for PromQL or Graphite. It lives in a shadow root, where its styles become adopted
// style sheets; the Content Security Policy blocks the <style> elements that it would add to a document.
import {
  type CompletionContext,
  type CompletionResult,
  autocompletion,
  closeBrackets,
  closeBracketsKeymap,
  closeCompletion,
  acceptCompletion,
} from '@codemirror/autocomplete'
import { defaultKeymap, history, historyKeymap, insertNewlineAndIndent } from '@codemirror/commands'
import { bracketMatching, forceParsing } from '@codemirror/language'
import { type Diagnostic, linter } from '@codemirror/lint'
import { EditorState, StateEffect, StateField } from '@codemirror/state'
import { EditorView, drawSelection, highlightSpecialChars, keymap, placeholder } from '@codemirror/view'
import { PromQLExtension } from '@prometheus-io/codemirror-promql'
import { useEffect, useRef } from 'preact/hooks'
import { BIDI_CONTROLS } from '../../ui/bidi'
import { readHistory } from '../history'
import { type Problem, rangeOf } from '../problems'
import type { Language } from '../state'
import { complete } from './complete'
import { graphite } from './graphite'
import { hover } from './hover'
import { theme } from './theme'
import { typeOverSelection } from './typing'

const setProblems = StateEffect.define<readonly Problem[]>()

/** The problems that the API reported for this text; any edit clears them. */
const problemsOfText = StateField.define<readonly Problem[]>({
  create: () => [],
  update(problems, transaction) {
    for (const effect of transaction.effects) if (effect.is(setProblems)) return effect.value
    return transaction.docChanged ? [] : problems
  },
})

const promql = new PromQLExtension().activateLinter(false).setComplete({ completeStrategy: { promQL: complete } })

const PARSE_MS_MAX = 200

/** Shows the grammar's errors and those that the API reported. */
const lint = linter(
  async (view) => {
    const text = view.state.doc.toString()
    const found = view.state.field(problemsOfText)
    const reported = found.map((problem): Diagnostic => ({ ...rangeOf(text, problem), ...problem, source: 'node' }))
    if (text.trim() === '' || reported.some(({ severity }) => severity === 'error')) return reported
    if (graphite.isActiveAt(view.state, 0)) return reported
    // A partial syntax tree has errors that the text does not have.
    if (!forceParsing(view, text.length, PARSE_MS_MAX)) return reported
    const grammar = promql.getLinter()
    return [...reported, ...(await grammar.promQL.call(grammar)(view))]
  },
  {
    delay: 300,
    needsRefresh: (update) => update.transactions.some(({ effects }) => effects.some((one) => one.is(setProblems))),
  },
)

const EARLIER_MAX = 5

/** Completes from the query history. */
function earlier(language: Language, context: CompletionContext): CompletionResult | null {
  const text = context.state.doc.toString()
  if (context.pos !== text.length || text.trim() === '') return null
  const fitting = readHistory(language).filter((one) => one !== text && one.startsWith(text))
  if (fitting.length === 0) return null
  const options = fitting.slice(0, EARLIER_MAX).map((label) => ({ label, detail: 'history', boost: -50 }))
  return { from: 0, options, filter: false }
}

const LANGUAGES = {
  promql: [promql.asExtension(), hover, placeholder('PromQL, for example rate(http_requests_total[5m])')],
  graphite: [graphite, placeholder('Graphite target, for example sumSeries(servers.*.cpu.user)')],
}

export interface EditorProps {
  /** Read once: another language needs another `key`. */
  language: Language
  label: string
  /** The text to show. Only a new object replaces the content, so that a late render never undoes typing. */
  given: { text: string }
  problems: readonly Problem[]
  onChange: (text: string) => void
  /** Enter, or Ctrl+Enter. */
  onRun: () => void
  focus?: boolean
}

function extensions(props: { current: EditorProps }) {
  const { language } = props.current
  const autocomplete = (context: CompletionContext) => earlier(language, context)
  // Pending completions would open over the graph.
  const close = (_: unknown, view: EditorView) => {
    closeCompletion(view)
    return false
  }
  const run = (view: EditorView) => {
    closeCompletion(view)
    props.current.onRun()
    return true
  }
  return [
    keymap.of([
      { key: 'Tab', run: acceptCompletion },
      { key: 'Enter', run, shift: insertNewlineAndIndent },
      { key: 'Mod-Enter', run },
    ]),
    keymap.of([...closeBracketsKeymap, ...defaultKeymap, ...historyKeymap]),
    history(),
    typeOverSelection,
    drawSelection(),
    bracketMatching(),
    closeBrackets(),
    autocompletion({ icons: false }),
    EditorView.domEventHandlers({ blur: close }),
    LANGUAGES[language],
    EditorState.languageData.of(() => [{ autocomplete }]),
    problemsOfText,
    lint,
    theme,
    EditorView.lineWrapping,
    highlightSpecialChars({ addSpecialChars: BIDI_CONTROLS }),
    EditorView.contentAttributes.of({ 'aria-label': props.current.label }),
    EditorView.updateListener.of((update) => {
      if (update.docChanged) props.current.onChange(update.state.doc.toString())
    }),
  ]
}

export function Editor(props: EditorProps) {
  const host = useRef<HTMLDivElement>(null)
  const view = useRef<EditorView>(null)
  const current = useRef(props)
  current.current = props

  useEffect(() => {
    if (!host.current) return
    const root = host.current.shadowRoot ?? host.current.attachShadow({ mode: 'open', delegatesFocus: true })
    const state = EditorState.create({ doc: current.current.given.text, extensions: extensions(current) })
    const made = new EditorView({ state, parent: root, root })
    view.current = made
    if (current.current.focus) made.focus()
    return () => made.destroy()
  }, [])

  // A new text comes from the history, the format button or the URL.
  useEffect(() => {
    const state = view.current?.state
    const { text } = props.given
    if (!state || state.doc.toString() === text) return
    view.current?.dispatch({ changes: { from: 0, to: state.doc.length, insert: text } })
  }, [props.given])

  useEffect(() => {
    view.current?.dispatch({ effects: setProblems.of(props.problems) })
  }, [props.problems])

  return <div class="editor" ref={host} />
}
