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
  expect(recentRate(blocks, now, at(-9), at(-9)) * DAY).toBeCloseTo(120)
})

type Hours = [from: number, to: number, megabytes: number]

// Times are in hours from now. Each node writes a megabyte an hour.
test.each<[name: string, blocks: Hours[], oldest: number, started: number]>([
  ['one old sample', [[-483, -459, 0.001], [-3, 21, 3]], -480, -3],
  ['a start late in the block', [[-500, -476, 0.001], [-20, 4, 3]], -480, -3],
  ['one sample from yesterday', [[-44, -20, 0.001], [-20, 4, 3]], -22, -3],
  ['a start before midnight', [[-1, 23, 1], [-25, -1, 1], [-25, -1, 1]], -480, -3],
  ['a long outage', [[-500, -476, 24], [-20, 4, 3]], -500, -3],
  ['a restart on the first day', [[-20, 4, 10]], -10, -2],
  ['a restart yesterday', [[-68, -44, 24], [-44, -20, 24], [-20, 4, 20]], -68, -21],
  ['a restart in a long block', [[-268, -100, 168], [-100, 68, 100]], -268, -2],
  ['one batch a day', [[-28, -26, 24], [-4, -2, 24]], -28, -99],
  ['a burst in the first minutes', [[-20, 4, 1]], -480, -0.01],
])('the recent rate after %s', (_, hours, oldest, started) => {
  const at = (hour: number) => now + hour * 3_600_000
  const blocks = hours.map(([from, to, size]) => ({ minTime: at(from), maxTime: at(to), stats: { numBytes: size * 1e6 } }))
  expect((recentRate(blocks, now, at(oldest), at(started)) * 3600) / 1e6).toBeCloseTo(1)
})

test('the recent rate without blocks is zero', () => {
  expect(recentRate([], now, null, now)).toBe(0)
})
