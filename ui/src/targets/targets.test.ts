import { expect, test } from 'vitest'
import type { RelabelRule, RelabelStep, Target } from '../api/targets'
import { type Effect, effectsOf, settingsOf } from './relabeling'
import { rowsOf } from './rows'

const rule: RelabelRule = { action: 'replace', separator: ';', regex: '(.*)', replacement: '$1' }

test('a rule is shown without its defaults', () => {
  expect(settingsOf(rule)).toEqual([])
  expect(settingsOf({ ...rule, source_labels: ['a', 'b'], regex: "\\d'", target_label: 'c', replacement: '' })).toEqual([
    'source_labels: [a, b]',
    "regex: '\\d'''",
    'target_label: c',
    "replacement: ''",
  ])
})

test('each step is compared with the one before, up to the one that drops', () => {
  const reading = { ...rule, source_labels: ['a', 'constructor'] }
  const steps: RelabelStep[] = [
    { rule: reading, output: { a: '3', b: '2', c: '4' }, keep: true },
    { rule, output: { a: '3', c: '4' }, keep: true },
    { rule: reading, output: {}, keep: false },
    { rule, output: {}, keep: false },
  ]
  expect(effectsOf({ a: '1', b: '2', empty: '' }, steps)).toEqual<Effect[]>([
    { rule: reading, read: { a: '1', constructor: '' }, set: { a: '3', c: '4' }, removed: {}, drops: false },
    { rule, read: {}, set: {}, removed: { b: '2' }, drops: false },
    { rule: reading, read: { a: '3', constructor: '' }, set: {}, removed: {}, drops: true },
  ])
})

test('dropped targets have distinct keys, which other addresses do not change', () => {
  const keysOf = (...addresses: string[]) => {
    const droppedTargets = addresses.map((__address__) => ({ scrapePool: 'pods', discoveredLabels: { __address__ } }))
    return rowsOf({ activeTargets: [], droppedTargets, droppedTargetCounts: {} }).map(({ key }) => key)
  }
  expect(new Set(keysOf('a', 'a')).size).toBe(2)
  expect(keysOf('b', 'a', 'a').slice(1)).toEqual(keysOf('a', 'a'))
})

test('a search reads the discovered labels of an active target, but its key omits them', () => {
  const target: Target = {
    ...{ scrapePool: 'probes', scrapeUrl: 'http://a/probe', globalUrl: '', owner: null, through: null },
    ...{ labels: { env: 'prod' }, discoveredLabels: { __param_module: 'icmp' } },
    ...{ health: 'up', lastError: '', lastWriteError: '', lastScrape: '', lastScrapeDuration: 0 },
    ...{ scrapeInterval: '1m', scrapeTimeout: '10s' },
  }
  const [row] = rowsOf({ activeTargets: [target], droppedTargets: [], droppedTargetCounts: {} })
  expect(row?.text).toContain('__param_module=icmp')
  expect(row?.key).toBe('probes http://a/probe env=prod')
})
