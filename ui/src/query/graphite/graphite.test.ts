import { expect, test } from 'vitest'
import { problemIn, rangeOf } from '../problems'
import { columnsOf } from './columns'
import { escapeNode, pathBefore, targetOf } from './paths'

const series = (start: number, step: number, values: (number | null)[]) => ({
  target: `every ${step}`,
  tags: { dc: 'a' },
  step_size_ms: step * 1000,
  datapoints: values.map((value, at): [number | null, number] => [value, start + at * step]),
})

test('series with different steps share the smallest', () => {
  const list = [series(60, 60, [7, 8]), series(100, 10, [1, null, 3]), series(0, 1, [])]
  const columns = columnsOf(list, 105, 135)
  expect(columns).toMatchObject({ start: 100, step: 10, steps: 4, points: 4 })
  expect([...columns.values]).toEqual([7, 7, 8, 8, 1, NaN, 3, NaN, NaN, NaN, NaN, NaN])
  expect(columns.labels[0]).toEqual({ __name__: 'every 60', dc: 'a' })
})

test('the number of columns is bounded', () => {
  expect(columnsOf([series(0, 1, [1])], 0, 1e8).steps).toBeLessThanOrEqual(11_001)
  expect(columnsOf([], 0, 60).labels).toEqual([])
})

test('a path from the tree selects only itself', () => {
  expect(targetOf(['a', escapeNode('f(x,*)')])).toBe('a.f\\(x\\,\\*\\)')
  expect(targetOf(['1', '5'])).toBe('{1}.5')
  expect(targetOf(['None'])).toBe('{None}')
})

test('the path before the cursor', () => {
  expect(pathBefore('sum(x, a.{b,c}.d\\(e')).toBe('a.{b,c}.d\\(e')
  expect(pathBefore('alias(a, "x")|sc')).toBe('sc')
  expect(pathBefore('alias(a, "x.')).toBeNull()
  expect(pathBefore('')).toBe('')
})

test('an error marks its character', () => {
  const problem = problemIn('error', "in 'f(': at character 9: expected ',' or ')', but found 'b'")
  expect(problem && rangeOf('f(🌡é,\na bc)', problem)).toEqual({ from: 9, to: 11 })
})
