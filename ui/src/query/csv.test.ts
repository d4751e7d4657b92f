import { expect, test } from 'vitest'
import { toColumns } from '../api/columns'
import { asSpreadsheetText, graphCsv, samplesCsv } from './csv'
import { seriesText } from './text'

test.each(['=1+1', '+1', '-1', '@A1', ' =1', '"=1"', '＝1'])('%j is no formula', (text) => {
  expect(asSpreadsheetText(text)).toBe(`'${text}`)
  for (const separator of ';\t\r\n') expect(asSpreadsheetText(`a${separator}${text}`)).toBe(`a${separator}'${text}`)
})

test('other text is unchanged, except for direction controls', () => {
  expect(asSpreadsheetText('a-b;c=عربى')).toBe('a-b;c=عربى')
  expect(asSpreadsheetText('a\u202eb')).toBe('a\\u202eb')
})

test('a graph has a column for each series, with empty gaps and signed numbers', () => {
  const columns = toColumns([{ metric: { id: '007,8' }, values: [[0.5, '-1.5']] }], { start: 0, step: 0.5, steps: 2 })
  const lines = ['time,"{id=""007,8""}"', '1970-01-01T00:00:00.000Z,', '1970-01-01T00:00:00.500Z,-1.5', '']
  expect(graphCsv(columns, seriesText)).toBe(lines.join('\r\n'))
})

test('every type of result has a row for each sample', () => {
  const row = (value: string) => `"{}",1970-01-01T00:00:01.000Z,${value}\r\n`
  expect(samplesCsv({ resultType: 'scalar', result: [1, '-2'] })).toBe(`series,time,value\r\n${row('-2')}`)
  expect(samplesCsv({ resultType: 'string', result: [1, '=A1'] })).toContain(row(`"'=A1"`))
  expect(samplesCsv({ resultType: 'vector', result: [{ metric: {}, value: [1, 'NaN'] }] })).toContain(row('NaN'))
  const csv = samplesCsv({ resultType: 'matrix', result: [{ metric: {}, histograms: [[1, { count: '1', sum: '2' }]] }] })
  expect(csv).toContain(row('"{""count"":""1"",""sum"":""2""}"'))
})

test.each(['+Inf', '-Inf', '0.30000000000000004'])('a graph writes %s as the API does', (value) => {
  const columns = toColumns([{ metric: {}, values: [[0, value]] }], { start: 0, step: 1, steps: 1 })
  expect(graphCsv(columns, seriesText)).toContain(`Z,${value}\r\n`)
})
