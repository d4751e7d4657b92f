// Completion of PromQL. The library inserts names and values as they are; this quotes and escapes them where needed.
import { type Completion, CompletionContext, type CompletionResult } from '@codemirror/autocomplete'
import { syntaxTree } from '@codemirror/language'
import type { EditorView } from '@codemirror/view'
import { newCompleteStrategy } from '@prometheus-io/codemirror-promql'
import { escapeRegex } from '../../ui/search'
import { names } from '../names'
import { PLAIN_LABEL, PLAIN_METRIC } from '../text'

const library = newCompleteStrategy({ remote: names, maxMetricsMetadata: 20_000 })

/** A quoted metric name goes inside the braces, which may already be there. */
function insertQuotedMetric(view: EditorView, { label }: Completion, from: number, to: number): void {
  const [brace = ''] = /^\s*\{/.exec(view.state.sliceDoc(to)) ?? []
  const insert = `{${JSON.stringify(label)}${brace ? ', ' : '}'}`
  const changes = { from, to: to + brace.length, insert }
  view.dispatch({ changes, selection: { anchor: from + insert.length }, userEvent: 'input.complete' })
}

/** The content of a string literal with these quotation marks. */
function literal(text: string, mark: string): string {
  return mark === '`' ? text : text.replaceAll('\\', '\\\\').replaceAll('\n', '\\n').replaceAll(mark, `\\${mark}`)
}

export async function complete(context: CompletionContext): Promise<CompletionResult | null> {
  const { state, explicit } = context
  const kindAt = (pos: number) => syntaxTree(state).resolve(pos, -1).name
  // The grammar ends a name at its first dot.
  const dotted = kindAt(context.pos) === 'StringLiteral' ? null : context.matchBefore(/\b[a-zA-Z_][\w:]*\.[\w:.]*/)
  const pos = dotted ? dotted.from + dotted.text.indexOf('.') : context.pos
  const result = await library.promQL(new CompletionContext(state, pos, explicit))
  if (!result) return null

  const isLabel = ['LabelName', 'LabelMatchers', 'GroupingLabels'].includes(kindAt(pos))
  const [, operator, mark] = /([=~])\s*(["'`])$/.exec(state.sliceDoc(0, result.from)) ?? []
  const options = result.options.map((option): Completion => {
    const { label, type } = option
    if (mark) return { ...option, apply: literal(operator === '~' ? escapeRegex(label) : label, mark) }
    if (type !== 'constant' || (isLabel ? PLAIN_LABEL : PLAIN_METRIC).test(label)) return option
    return { ...option, apply: isLabel ? JSON.stringify(label) : insertQuotedMetric }
  })
  return { ...result, options, ...(dotted && { to: context.pos }) }
}
