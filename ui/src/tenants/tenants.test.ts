import { expect, test } from 'vitest'
import { limitsOf, nearestLimit, toneOf } from './limits'
import { tenantSelector, valuesQuery } from './series'

const SHOP = {
  limits: { compactor_blocks_retention_period: 86_400, max_global_series_per_user: 1000, ingestion_rate: 10, later: 7 },
  usage: { max_global_series_per_user: 500, ingestion_rate: 9, max_query_memory_bytes: 2048, max_concurrent_queries: 0 },
  exceeded: { max_fetched_series_per_query: 3 },
}

test('limits that are set, used or exceeded are listed with their units', () => {
  const rows = limitsOf(SHOP).map(({ title, format, usage, value, exceeded }) => [title, format(usage), format(value), exceeded])
  expect(rows).toEqual([
    ['Active series', '500', '1,000', 0],
    ['Samples per second', '9', '10', 0],
    ['Series of one query', '–', '–', 3],
    ['Query memory', '2 KiB', '–', 0],
    ['Retention', '–', '1 d', 0],
    ['later', '–', '7', 0],
  ])
})

test('the nearest limit has the largest share of those with a usage', () => {
  expect(nearestLimit(SHOP)).toMatchObject({ key: 'ingestion_rate', share: 0.9 })
  expect(nearestLimit({ ...SHOP, limits: { query_weight: 2 } })).toBeUndefined()
})

test('a tenant is near a limit from 80% on', () => {
  expect([NaN, 0.79, 0.8, 0.99, 1, 3].map(toneOf)).toEqual(['good', 'good', 'warn', 'warn', 'bad', 'bad'])
})

test('queries quote names, and anonymous includes the series without the label', () => {
  expect(valuesQuery(tenantSelector('team', 'a"}\\', 'x.y'), 'user.id')).toBe(
    'count(count by ("user.id") ({__name__="x.y", team="a\\"}\\\\"}))',
  )
  expect(tenantSelector('team', 'anonymous', 'up')).toBe('{__name__="up", team=~"|anonymous"}')
})
