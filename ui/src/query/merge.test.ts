import { expect, test } from 'vitest'
import { fullyNamed, merge, type Source } from './merge'
import { newPanel } from './state'

function source(number: number, start: number, step: number, values: number[], legend = ''): Source {
  const steps = values.length
  const series = { labels: [{ job: 'a' }], values: Float64Array.from(values), points: steps, native: false, heat: null }
  const rest = { warnings: [], infos: [], exemplars: [], took: 0, cut: false, shown: { from: 0, to: 1 } }
  const result = { ...rest, step: step * 1000, columns: { ...series, start, step, steps } }
  return { number, panel: { ...newPanel, legend }, result }
}

test('series with equal labels stay apart, each with its own legend', () => {
  const merged = merge([source(1, 0, 1, [1]), source(3, 0, 1, [2], 'of {{job}}')])
  expect(merged?.columns.labels.map((labels) => labels.__name__)).toEqual(['#1 {job="a"}', '#3 of a'])
  expect(merge([])).toBeUndefined()
})

test('a coarser series repeats its values, but not beyond its ends', () => {
  const merged = merge([source(1, 10, 20, [7]), source(2, 0, 10, [1, 2, NaN, 4])])
  expect(merged?.columns.values).toEqual(Float64Array.of(NaN, 7, 7, NaN, 1, 2, NaN, 4))
})

test('steps below a second keep their places', () => {
  const one = source(1, 1_800_000_000.1, 0.1, [1, 2, 3, 4, 5])
  expect(merge([one])?.columns.values).toEqual(one.result.columns.values)
})

test('the names for a download ignore the legend', () => {
  expect(fullyNamed([source(2, 0, 1, [1], 'same')]).map((labels) => labels.__name__)).toEqual(['#2 {job="a"}'])
})
