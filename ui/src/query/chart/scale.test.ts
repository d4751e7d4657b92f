import { expect, test } from 'vitest'
import { stack } from './scale'

const stacked = (...values: number[]) => [...stack({ values: Float64Array.from(values), steps: 1 }, [...values.keys()])]

test('negative values are stacked below zero, so that no area covers another', () => {
  expect(stacked(5, -5, NaN, 2, -1)).toEqual([5, -5, NaN, 7, -6])
})

test('a zero stays on the side of its series', () => {
  const values = Float64Array.of(5, 5, -1, -1, 0, -2, 0, 2)
  expect([...stack({ values, steps: 2 }, [0, 1, 2, 3])]).toEqual([5, 5, -1, -1, -1, -3, 5, 7])
})
