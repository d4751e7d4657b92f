import { CompletionContext } from '@codemirror/autocomplete'
import { EditorState, type TransactionSpec } from '@codemirror/state'
import type { EditorView } from '@codemirror/view'
import { LanguageType, promQLLanguage } from '@prometheus-io/codemirror-promql'
import { expect, test, vi } from 'vitest'
import { complete } from './complete'

// Node would load the CommonJS build, and with it a second CodeMirror.
vi.mock('@prometheus-io/codemirror-promql', () => import('@prometheus-io/codemirror-promql/dist/esm'))
vi.mock('../../scope/scope', () => ({ readScope: () => ({}) }))
vi.mock('../../api/names', () => ({
  metadata: () => Promise.resolve({}),
  labelNames: () => Promise.resolve({ data: ['job', 'host.name', 'a:b'] }),
  labelValues: (label: string) =>
    Promise.resolve({ data: label === '__name__' ? ['a:b', 'http.requests', 'constructor'] : ['a(b)'] }),
}))

// ^ is the cursor.
test.each([
  ['con^', 'constructor', 'constructor'],
  ['a^', 'a:b', 'a:b'],
  ['rate(ht^[5m])', 'http.requests', 'rate({"http.requests"}[5m])'],
  ['http.r^', 'http.requests', '{"http.requests"}'],
  ['ht^{job="a"}', 'http.requests', '{"http.requests", job="a"}'],
  ['ht^{job="a"}', 'a:b', 'a:b{job="a"}'],
  ['up{j^}', 'job', 'up{job}'],
  ['up{a^}', 'a:b', 'up{"a:b"}'],
  ['up{host.^}', 'host.name', 'up{"host.name"}'],
  ['sum by (^) (up)', 'host.name', 'sum by ("host.name") (up)'],
  ['up{job="a^"}', 'a(b)', 'up{job="a(b)"}'],
  ['up{job="a.b^ c"}', 'a(b)', 'up{job="a(b)"}'],
  ['up{job=~"a^"}', 'a(b)', String.raw`up{job=~"a\\(b\\)"}`],
  ['up{job!~`a^`}', 'a(b)', 'up{job!~`a\\(b\\)`}'],
])('%s is completed with %s', async (typed, label, wanted) => {
  const doc = typed.replace('^', '')
  const state = EditorState.create({ doc, extensions: promQLLanguage(LanguageType.PromQL) })
  const result = await complete(new CompletionContext(state, typed.indexOf('^'), true))
  const option = result?.options.find((one) => one.label === label)
  if (!result || !option) throw new Error('not offered')
  const { from, to = from } = result
  const { apply = label } = option
  let text = ''
  const dispatch = (spec: TransactionSpec) => (text = state.update(spec).newDoc.toString())
  if (typeof apply === 'string') dispatch({ changes: { from, to, insert: apply } })
  else apply({ state, dispatch } as unknown as EditorView, option, from, to)
  expect(text).toBe(wanted)
})
