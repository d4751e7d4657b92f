import { expect, test } from 'vitest'
import { hintFor } from './hint'
import { problemIn, rangeOf } from './problems'
import { commonLabels, full, legendText, seriesText, short, ticks } from './text'

test.each([
  [0, '0'],
  [83_834_675.7, '83.83M'],
  [999.99, '1000'],
  [0.00369, '0.00369'],
  [0.000_25, '250µ'],
  [-1500, '-1.5k'],
  [1e-15, '1.000e-15'],
  [1e30, '1.000e+30'],
  [Infinity, '+Inf'],
  [NaN, 'NaN'],
])('%d is %s on an axis', (value, text) => expect(short(value)).toBe(text))

test('ticks have the digits that tell them apart, and none where the axis has no text', () => {
  expect(ticks([0, 0.5, 1])).toEqual(['0', '0.5', '1'])
  expect(ticks([1_000_100, 1_000_200, 1_000_300])).toEqual(['1.0001M', '1.0002M', '1.0003M'])
  expect(ticks([1, null, 10])).toEqual(['1', '', '10'])
})

test('full numbers keep their digits', () => {
  expect(full(83_834_675.744_42)).toBe('83\u202f834\u202f675.7444')
  expect(full(0.1 + 0.2)).toBe('0.3')
  expect(full(-1234)).toBe('-1\u202f234')
  expect(full(1e21)).toBe('1e+21')
  expect(full(-Infinity)).toBe('-Inf')
})

test('a series is written as PromQL selects it', () => {
  expect(seriesText({ __name__: 'up', job: 'a' })).toBe('up{job="a"}')
  expect(seriesText({ __name__: 'up' })).toBe('up')
  expect(seriesText({})).toBe('{}')
  expect(seriesText({ __name__: 'with space', ü: 'say "x"\\' })).toBe('{"with space", "ü"="say \\"x\\"\\\\"}')
})

test('a legend shows the labels that differ, or its pattern', () => {
  const [a, b] = [
    { __name__: 'x', job: 'a', mode: '<b>' },
    { __name__: 'x', job: 'a', mode: 'b' },
  ] as const
  const common = commonLabels([a, b])
  expect(common).toEqual({ __name__: 'x', job: 'a' })
  expect(legendText(a, common, '')).toBe('{mode="<b>"}')
  expect(legendText(a, common, '{{ mode }} of {{job}}, {{none}}')).toBe('<b> of a, ')
  expect(legendText(a, commonLabels([a]), '')).toBe('x{job="a", mode="<b>"}')
})

test('errors of the API are marked at their position', () => {
  const error = problemIn('error', 'invalid parameter "query": 2:3: parse error: unexpected number')
  expect(error).toMatchObject({ line: 2, column: 3 })
  expect(error && rangeOf('a +\n  foo', error)).toEqual({ from: 6, to: 9 })
  const info = problemIn('info', 'PromQL info: metric might not be a counter: "ü_x" (1:6)')
  expect(info && rangeOf('rate(up[5m])', info)).toEqual({ from: 5, to: 7 })
  expect(problemIn('error', 'query timed out')).toBeNull()
  // Columns count bytes: ü has two.
  expect(rangeOf('{a="ü"} x', { severity: 'error', message: '', line: 1, column: 10 })).toEqual({ from: 8, to: 9 })
  expect(rangeOf('sum(', { severity: 'error', message: '', line: 1, column: 5 })).toEqual({ from: 3, to: 4 })
})

test('a counter alone is offered as its rate', () => {
  expect(hintFor('x_total{a="b"}', 'floats', 1000)?.expr).toBe('rate(x_total{a="b"}[5m])')
  expect(hintFor('x_bucket', 'classic', 600_000)?.expr).toBe('sum by (le) (rate(x_bucket[40m]))')
  expect(hintFor('x', 'native', 1000)?.expr).toBe('sum(rate(x[5m]))')
  expect(hintFor('x', 'floats', 1000)).toBeNull()
  expect(hintFor('rate(x_total[5m])', 'floats', 1000)).toBeNull()
})

test('a label may have the name of a property of all objects', () => {
  expect(legendText({ a: 'b' }, {}, '{{constructor}}')).toBe('')
  expect(legendText({ a: 'b', constructor: 'c' }, {}, '')).toBe('{a="b", constructor="c"}')
})
