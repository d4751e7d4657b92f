import { expect, test } from 'vitest'
import { readScope, scoped, writeScope } from './scope'

test.each([
  ['', undefined],
  ['team=shop', '{team="shop"}'],
  ['team=a="b"} or {', '{team="a=\\"b\\"} or {"}'],
  ['team=anonymous', '{team=~"|anonymous"}'],
])('the tenant %j becomes a filter', (tenant, filter) => {
  expect(scoped({ params: { limit: 1 } }, { storage: '', tenant }).params).toEqual({ limit: 1, 'extra_filters[]': filter })
})

test('a namespace becomes headers', () => {
  const headers = (storage: string) => scoped({}, { storage, tenant: '' }).headers
  expect(headers('')).toEqual({})
  expect(headers('raw')).toEqual({ 'M3-Metrics-Type': 'unaggregated' })
  expect(headers('5m:1y')).toEqual({ 'M3-Metrics-Type': 'aggregated', 'M3-Storage-Policy': '5m:1y' })
})

test('a scope replaces the one in the URL', () => {
  const scope = { storage: 'raw', tenant: '' }
  const params = writeScope(new URLSearchParams('view=explore&scope.tenant=a=b'), scope)
  expect(params.toString()).toBe('view=explore&scope.storage=raw')
  expect(readScope(params)).toEqual(scope)
})
