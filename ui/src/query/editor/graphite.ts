// Highlights Graphite targets, and completes functions and paths.
import type { Completion, CompletionContext, CompletionResult } from '@codemirror/autocomplete'
import { StreamLanguage } from '@codemirror/language'
import { tags } from '@lezer/highlight'
import { findNodes, graphiteFunctions } from '../../api/graphite'
import { escapeNode, pathBefore } from '../graphite/paths'
import { cached } from '../names'

async function complete({ state, pos, explicit }: CompletionContext): Promise<CompletionResult | null> {
  const path = pathBefore(state.sliceDoc(0, pos))
  if (path === null || (path === '' && !explicit)) return null
  const parent = path.slice(0, path.lastIndexOf('.') + 1)
  const [nodes, functions] = await Promise.all([
    cached(`find ${parent}`, () => findNodes(`${parent}*`), []),
    parent === '' ? cached('functions', graphiteFunctions, []) : [],
  ])
  const options: Completion[] = [
    ...nodes.map(({ text, leaf }) => ({ label: text, apply: escapeNode(text) + (leaf ? '' : '.'), boost: 1 })),
    ...functions.map(({ name, function: signature, description }) => ({
      label: name,
      detail: 'function',
      info: `${signature}: ${description}`,
    })),
  ]
  return { from: pos - path.length + parent.length, options, validFor: /^[\w-]*$/ }
}

export const graphite = StreamLanguage.define({
  token(stream) {
    if (stream.match(/^("(\\.|[^"\\])*"?|'(\\.|[^'\\])*'?)/)) return 'string'
    if (stream.match(/^[a-z_]\w*(?=\s*\()/i)) return 'call'
    if (stream.match(/^[a-z_]\w*(?=\s*=)/i)) return 'labelName'
    if (stream.match(/^([+-]?([\d.]+(e[+-]?\d+)?|inf)|true|false|none)(?=\s*[,)])/i)) return 'number'
    if (!stream.match(/^(\\.|\{[^{}]*\}|[^\s(),|"])+/)) stream.next()
    return null
  },
  tokenTable: { call: tags.function(tags.variableName) },
  languageData: { autocomplete: complete },
})
