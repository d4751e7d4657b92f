// Hover help: a metric's type, unit and help text, or a function's description.
import { syntaxTree } from '@codemirror/language'
import { type EditorView, type Tooltip, hoverTooltip } from '@codemirror/view'
import {
  aggregateOpTerms,
  functionIdentifierTerms,
} from '@prometheus-io/codemirror-promql/dist/esm/complete/promql.terms'
import { findMetadata } from '../../api/names'
import { escapeBidi } from '../../ui/bidi'
import { metricMetadata } from '../names'

const functions = new Map([...functionIdentifierTerms, ...aggregateOpTerms].map(({ label, info }) => [label, info]))

async function explain(word: string): Promise<{ kind: string; text: string } | null> {
  const meaning = functions.get(word)
  if (typeof meaning === 'string') return { kind: 'function', text: meaning }
  const found = findMetadata(await metricMetadata(), word)
  if (!found) return null
  return { kind: [found.type, found.unit].filter((one) => one !== '').join(', in '), text: found.help }
}

function element(name: string, kind: string, text: string): HTMLElement {
  const made = document.createElement(name)
  made.className = kind
  made.textContent = escapeBidi(text)
  return made
}

async function tooltip(view: EditorView, at: number, side: -1 | 1): Promise<Tooltip | null> {
  const node = syntaxTree(view.state).resolveInner(at, side)
  const word = view.state.sliceDoc(node.from, node.to).replace(/^"|"$/g, '')
  if (word === '' || word.length > 200 || /\s/.test(word)) return null
  const found = await explain(word)
  if (!found) return null
  const create = () => {
    const dom = document.createElement('div')
    dom.append(
      element('span', 'name', word),
      element('span', 'muted', ` ${found.kind}`),
      element('div', '', found.text),
    )
    return { dom }
  }
  return { pos: node.from, end: node.to, above: false, create }
}

export const hover = hoverTooltip(tooltip, { hoverTime: 250 })
