import { expect, test } from 'vitest'
import type { Labels, RangeSeries } from '../api/query'
import type { Alert, Group, Rule } from '../api/rules'
import { type Draft, paramsOfPreview, readDraft } from './draft'
import { entriesOf, inStates, search, statesOf } from './entries'
import { DAY_MS, periodsOf, planOf, replay, SERIES_MAX } from './replay'

const MINUTE = 60_000
const NOW = 10 * DAY_MS
const DRAFT = readDraft(new URLSearchParams('expr=x'))
const RULE: Rule = {
  ...{ type: 'alerting', name: 'Down', query: 'x', labels: {} },
  ...{ health: 'ok', state: 'inactive', evaluationTime: 0, lastEvaluation: '' },
}
const GROUP: Group = { name: 'g', file: 'f', rules: [RULE], interval: 15, limit: 0, evaluationTime: 0 }

function series(metric: Labels, ...minutesAgo: number[]): RangeSeries {
  return { metric, values: minutesAgo.map((ago) => [(NOW - ago * MINUTE) / 1000, 'NaN']) }
}

function run(result: RangeSeries[], change: Partial<Draft> = {}) {
  const draft = { ...DRAFT, ...change }
  return replay(result, draft, planOf(draft, NOW))
}

test.each([
  ['.xx.x', 0, 0, '.ff.f'],
  ['xx.xxxx.', 2, 0, 'pp.ppff.'],
  ['xxx', 1.5, 0, 'ppf'],
  ['x.xx...x', 1, 2, 'p.pfff.p'],
  ['xx..x...', 1, 2, 'pffffff.'],
  ['x..', 0, 0.5, 'ff.'],
])('results %s with for %d and keep_firing_for %d are %s', (results, hold, keepFiringFor, expected) => {
  const steps = Array.from(results, (_, at) => at)
  const times = new Set(steps.filter((at) => results[at] === 'x'))
  const plan = { start: 0, end: steps.length - 1, step: 1, now: steps.length }
  const periods = periodsOf(times, { ...DRAFT, for: hold, keepFiringFor }, plan)
  const states = steps.map((at) => periods.find(({ from, to }) => from <= at && at < to)?.state[0] ?? '.')
  expect(states.join('')).toBe(expected)
})

test('an alert from before the day fires from its start, even with the value NaN', () => {
  const always = series({}, ...Array.from({ length: 2000 }, (_, ago) => ago))
  expect(run([always], { for: 60.5 * MINUTE })).toEqual({
    alerts: [{ name: '{}', periods: [{ state: 'firing', from: NOW - DAY_MS, to: NOW }] }],
    caveats: [],
  })
})

test('series that differ only in their name or in overwritten labels are one alert', () => {
  const histogram: RangeSeries = { metric: { a: '2' }, histograms: [[NOW / 1000 - 60, { count: '1', sum: '1' }]] }
  const { alerts } = run([series({ __name__: 'x', a: '1' }, 2), histogram], { for: MINUTE, labels: { a: '3' } })
  expect(alerts).toMatchObject([{ name: '{a="3"}', periods: [{ state: 'pending' }, { state: 'firing' }] }])
})

test('a preview says why the real rule could differ', () => {
  const caveats = (...args: Parameters<typeof run>) => run(...args).caveats.join()
  const inTurn = [series({ a: '1' }, 5), series({ a: '2' }, 4)]
  expect(caveats(inTurn, { limit: 1, interval: 10_000 })).toBe('')
  expect(caveats(inTurn, { limit: 1 })).toBe('')
  expect(caveats(inTurn, { limit: 1, keepFiringFor: MINUTE })).toMatch('limit of 1 alert.')
  expect(caveats([], { interval: 5000 })).toMatch('The step is 10s')
  expect(caveats([], { labels: { a: '{{ $value }}' } })).toMatch('templates')
  expect(caveats([], { expr: 'x @ end()' })).toMatch('end()')
  expect(caveats([series({ __name__: 'x' }, 1), series({ __name__: 'y' }, 1)])).toMatch('same labels')
  expect(caveats(Array.from({ length: SERIES_MAX }, (_, at) => series({ a: `${at}` }, 1)))).toMatch('first 100')
})

test('the URL of a preview has the whole rule', () => {
  const tenant = { team: 'a=b' }
  const params = paramsOfPreview({ ...GROUP, tenant, limit: 3 }, { ...RULE, duration: 90, labels: { a: '1' } })
  expect(readDraft(params)).toEqual({ ...DRAFT, for: 90_000, interval: 15_000, limit: 3, labels: { a: '1' }, tenant })
  expect(() => readDraft(new URLSearchParams('for=soon'))).toThrow('Invalid for "soon"')
  expect(() => readDraft(new URLSearchParams('interval=0s'))).toThrow('Invalid interval')
})

test('only a healthy rule is inactive', () => {
  expect(statesOf(RULE)).toEqual(['inactive'])
  expect(statesOf({ ...RULE, health: 'err' })).toEqual(['failing'])
  expect(statesOf({ ...RULE, health: 'unknown' })).toEqual(['unknown'])
  expect(statesOf({ ...RULE, health: 'err', state: 'firing' })).toEqual(['firing', 'failing'])
})

test('rules with the same name have different keys', () => {
  const entries = entriesOf([
    { ...GROUP, rules: [RULE, RULE] },
    { ...GROUP, tenant: { team: 'a' } },
  ])
  expect(new Set(entries.map(({ key }) => key)).size).toBe(3)
})

test('filters select among the alerts of a rule', () => {
  const pending: Alert = { labels: { job: 'db' }, annotations: {}, state: 'pending', activeAt: '', value: '1' }
  const firing: Alert = { ...pending, labels: { job: 'api' }, state: 'firing' }
  const entries = entriesOf([{ ...GROUP, rules: [{ ...RULE, state: 'firing', alerts: [pending, firing] }] }])
  expect(search(entries, ['down'])).toMatchObject([{ alerts: [firing, pending] }])
  expect(search(entries, ['down', 'job=api'])).toMatchObject([{ alerts: [firing] }])
  expect(search(entries, ['job=db', 'job=api'])).toEqual([])
  expect(inStates(entries, ['pending'])).toMatchObject([{ alerts: [pending] }])
  expect(inStates(entries, ['firing', 'pending'])).toMatchObject([{ alerts: [firing, pending] }])
})
