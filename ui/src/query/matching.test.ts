import { assert, expect, test } from 'vitest'
import type { Labels } from '../api/query'
import { diagnose } from './matching'
import { subexpressionsOf } from './subexpressions'

const joinOf = (text: string) => subexpressionsOf(text)[0]?.join

function explain(text: string, left: Labels[], right: Labels[]) {
  const join = joinOf(text)
  assert(join)
  return diagnose(join, { left, right })
}

test.each(['a > 1', 'time() - a', 'a / (2 * scalar(b))', 'a or b', 'a offset 1h'])('%s matches no labels', (text) => {
  expect(joinOf(text)).toBeUndefined()
})

test('a join has its sides and its matching labels', () => {
  const join = { operator: '/', left: 'a', right: 'b offset 1h', isOn: true, labels: ['x', 'y.z'] }
  const modifiers = { isBool: false, group: { side: 'left', labels: ['w'] } }
  expect(joinOf('a / on (x, "y.z") group_left (w) b offset 1h')).toEqual({ ...join, ...modifiers })
})

test.each<[string, Labels[], Labels[], string]>([
  ['a / b', [], [{}], 'The left side has no series'],
  ['a / b', [{ x: '1' }], [{}], 'Only the left side has the label x'],
  ['a / on (x) b', [{ x: '1' }], [{ x: '2' }], 'the left has "1", for example, and the right "2"'],
  ['a / b', [{ x: '1', y: '1' }, { x: '2', y: '2' }], [{ x: '1', y: '2' }], 'on the right in x, y.'],
  ['a > ignoring (x) b', [{ __name__: 'a', x: '1' }], [{ __name__: 'b' }], 'the comparison is false'],
  ['a UNLESS b', [{}], [{}], 'unless removes it'],
])('%s of %j and %j', (text, left, right, reason) => {
  expect(explain(text, left, right).reasons.join(' ')).toContain(reason)
})

test('a clause is suggested only if PromQL would accept it', () => {
  const many = (label: string) => ['1', '2'].map((value) => ({ job: 'a', [label]: value }))
  expect(explain('a / b', [{ job: 'a', x: '1' }], [{ job: 'a' }]).suggestion).toBe('on (job)')
  expect(explain('a / b', [{ job: 'a' }], many('x')).suggestion).toBe('on (job) group_right ()')
  expect(explain('a / b', many('x'), many('y')).suggestion).toBeUndefined()
  expect(explain('a and b', many('x'), many('y')).suggestion).toBe('on (job)')
})

test('an unrelated series does not hide the label that differs', () => {
  const { reasons, suggestion } = explain('a / b', [{ job: 'a', code: '200' }, { job: 'b' }], [{ job: 'a' }])
  expect(reasons).toContain('Some differ only in code.')
  expect(suggestion).toBe('on (job)')
})

test.each(['on (code)', 'on (unit)', 'on (job, code)', 'on (__name__)', 'ignoring (pod)'])(
  'a wrong %s is replaced by the labels that the sides share',
  (clause) => {
    for (const pods of [['a'], ['a', 'b']]) {
      const left = pods.map((pod) => ({ __name__: 'a', job: 'j', pod, unit: 'x' }))
      const right = pods.flatMap((pod) => ['200', '500'].map((code) => ({ __name__: 'b', job: 'j', pod, code })))
      expect(explain(`a / ${clause} b`, left, right).suggestion).toBe('on (job, pod) group_right ()')
    }
  },
)

test('a label that neither side has is not suggested', () => {
  expect(explain('a / on (x, jbo) b', [{ job: 'a', x: '1' }], [{ job: 'a' }]).suggestion).toBe('on (job)')
})

test('a suggestion adds no label that would lose matches', () => {
  const left = [{ pod: 'a', zone: '1', x: '1' }, { pod: 'b', zone: '1', x: '1' }]
  const right = [{ pod: 'a', zone: '1' }, { pod: 'b', zone: '2' }]
  expect(explain('a / on (pod, x) b', left, right).suggestion).toBe('on (pod)')
})

test('a suggestion keeps bool and the labels that the join copies', () => {
  const info = [{ pod: 'a', job: 'kube', node: 'n' }]
  const [one, two] = [{ pod: 'a', job: 'api', code: '200' }, { pod: 'a', job: 'api', code: '500' }]
  expect(explain('a > bool b', [one], info).suggestion).toBe('bool on (pod)')
  for (const many of [[one], [one, two]]) {
    expect(explain('a * on (job) group_left (node) b', many, info).suggestion).toBe('on (pod) group_left (node)')
    expect(explain('a * on (job) group_right (node, pod) b', info, many).suggestion).toBe('on (pod) group_right (node)')
  }
  expect(explain('a * on (job) group_right (code) b', [one, two], info).suggestion).toBe('on (pod) group_left ()')
})

test('on () is suggested only for a side without labels', () => {
  expect(explain('a / b', [{ x: '1' }], [{ __name__: 'b' }]).suggestion).toBe('on ()')
  expect(explain('a / on (x) b', [{ x: '1' }], [{ x: '2' }]).suggestion).toBeUndefined()
})
