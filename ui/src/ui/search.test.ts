import { expect, test } from 'vitest'
import { matcherText } from '../query/text'
import { escapeBidi } from './bidi'
import { hasWords, wordsOf } from './search'

const finds = (search: string, text: string) => hasWords(text, wordsOf(search))

test.each([
  ['env', 'Prod'],
  ['summary', 'disk  is full'],
  ['path', 'C:\\new "a=b"\n'],
  ['service name', 'api'],
  ['file', 'a\u202egnp.exe'],
])('a copied matcher finds the label %j with the value %j', (name, value) => {
  const copied = escapeBidi(matcherText(name, value))
  expect(finds(copied, `job=a ${name}=${value}`)).toBe(true)
  expect(finds(`job="a" ${copied} job`, `job=a ${name}=${value}`)).toBe(true)
  expect(finds(copied, `${name}=other other=${value}`)).toBe(false)
})

test('a matcher also finds an expression that contains it', () => {
  expect(finds('job="api"', 'up{job="api"} == 0')).toBe(true)
  expect(finds('up{job="api"}', 'up{job="api"} == 0')).toBe(true)
})

test.each(['a="\\d"', 'a="b', '"', 'a="b"c'])('%s is searched as it is', (search) => {
  expect(finds(search, `x ${search}`)).toBe(true)
  expect(finds(search, 'a=b a=d')).toBe(false)
})
