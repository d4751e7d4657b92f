import { expect, test, vi } from 'vitest'
import { gridOf } from './result'
import { readPage } from './state'

// The module starts a web worker when it is loaded.
vi.mock('../api/range', () => ({}))

const HOUR = 3_600_000
const NOON = Date.UTC(2026, 11, 23, 12)
const NOW = NOON + 187_123

function gridsOf(link: string) {
  return readPage(new URLSearchParams(`g0.expr=x&g0.range_input=1h&${link}`)).panels.map((one) => gridOf(one, NOW, 1200))
}

test.each([
  ['g0.res_type=fixed&g0.res_step=3600', NOW, HOUR],
  ['g0.end_input=2026-12-23 12:00:47&g0.res_step=60', NOON + 47_000, 60_000],
  ['g0.end_input=2026-12-23 12:00:47', NOON + 47_000, 10_000],
])('a graph with %s has its last point at the exact end', (link, end, step) => {
  expect(gridsOf(link)).toEqual([{ start: end - HOUR, end, step }])
})

test('a step that does not divide the range moves the start, not the end', () => {
  expect(gridsOf('g0.res_step=25m')).toMatchObject([{ start: NOW - 50 * 60_000, end: NOW }])
  expect(gridsOf('g0.res_step=1d')).toMatchObject([{ start: NOW, end: NOW }])
})

test('a graph up to now with the automatic step ends at a multiple of the step', () => {
  expect(gridsOf('g0.res_type=auto')).toEqual([{ start: NOON + 180_000 - HOUR, end: NOON + 180_000, step: 10_000 }])
})
