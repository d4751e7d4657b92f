import { expect, test } from 'vitest'
import { readable } from './yaml'

test('JSON becomes block style, with quotes where YAML needs them', () => {
  const job = { job_name: 'on', params: { 'match[]': ['a: #b', '1'] }, labels: {}, path: '/a', limit: 5, honor: true }
  expect(readable(`top:\n  jobs: ${JSON.stringify([job, { job_name: 'b' }])}\nnext: 1`, false)).toBe(`top:
  jobs:
    - job_name: "on"
      params:
        "match[]":
          - "a: #b"
          - "1"
      labels: {}
      path: /a
      limit: 5
      honor: true
    - job_name: b
next: 1`)
})

test('comments are kept on request', () => {
  const yaml = '# One.\na:\n  # b: [1]\n  c: "#"'
  expect(readable(yaml, true)).toBe(yaml)
  expect(readable(yaml, false)).toBe('a:\n  c: "#"')
})

test.each(['a: [b, c]', 'a: []', 'a: "[1]"', 'a: [18446744073709551615]'])('%s stays as it is', (line) => {
  expect(readable(line, false)).toBe(line)
})
