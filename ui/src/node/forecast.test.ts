import { expect, test } from 'vitest'
import { outlook, recentRate, secondsToFull } from './forecast'

const DAY = 86_400
const now = 1_800_000_000_000
const grown = (bytes: number, days: number, keptDays: number | null) => ({
  bytes,
  oldestSample: now - days * DAY * 1000,
  retention: keptDays && keptDays * DAY,
})

test('a namespace without a retention fills the disk at its rate', () => {
  expect(secondsToFull(5000, [grown(1000, 10, null)], now)).toBeCloseTo(50 * DAY)
})

test('retentions end the growth, each at its time', () => {
  // 100 bytes a day for 20 more days, and 10 a day indefinitely.
  const both = [grown(1000, 10, 30), grown(100, 10, null)]
  expect(secondsToFull(1100, both, now)).toBeCloseTo(10 * DAY)
  expect(secondsToFull(2300, both, now)).toBeCloseTo(30 * DAY)
  expect(secondsToFull(2001, [grown(1000, 10, 30)], now)).toBe(Infinity)
  expect(secondsToFull(5, [grown(1000, 40, 30)], now)).toBe(Infinity)
})

test('empty and new namespaces give no forecast', () => {
  expect(secondsToFull(5, [grown(0, 10, 30), grown(10, 0.01, null)], now)).toBeNull()
  expect(secondsToFull(5, [{ bytes: 10, oldestSample: null, retention: null }], now)).toBeNull()
})

test('more traffic fills the disk of a namespace that has reached its retention', () => {
  // 1,000 bytes a day are written, and 100 expire.
  const busier = [{ ...grown(3000, 30, 30), recentRate: 1000 / DAY }]
  expect(secondsToFull(9000, busier, now)).toBeCloseTo(10 * DAY)
  expect(outlook(busier, now).moreBytes).toBeCloseTo(27_000)
})

test('a namespace grows until its retention, also while its last day is not flushed', () => {
  const { rate, moreBytes } = outlook([{ ...grown(600, 60, 400), recentRate: 0 }], now)
  expect(rate * DAY).toBeCloseTo(10)
  expect(moreBytes).toBeCloseTo(3400)
})

test('the recent rate counts the part of each block that is in the last day', () => {
  const at = (days: number) => now + days * DAY * 1000
  const block = (from: number, to: number, numBytes: number) => ({ minTime: at(from), maxTime: at(to), stats: { numBytes } })
  const blocks = [block(-9, -2, 9999), block(-1.5, -0.5, 100), block(-0.5, 0.5, 70), block(0.5, 1.5, 5)]
  expect(recentRate(blocks, now) * DAY).toBeCloseTo(120)
})
