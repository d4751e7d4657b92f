import { expect, test } from 'vitest'
import type { Claim } from '../api/bucket'
import { forgetCommand, staleFirst } from './claims'

test('stale claims come first, and the others keep their order', () => {
  const claim = (key: string): Claim => {
    return { key, holder: key, kind: 'replica', name: key, objects: 1, ageSeconds: 1, stale: key === 'lost' }
  }
  expect(staleFirst(['b', 'a', 'lost'].map(claim)).map(({ key }) => key)).toEqual(['lost', 'b', 'a'])
})

test('a key is one word of the command', () => {
  expect(forgetCommand('5e/claims/a1/000000000007-9f')).toBe('m3ring bucket forget 5e/claims/a1/000000000007-9f')
  expect(forgetCommand("5e/claims/it's a $copy")).toBe("m3ring bucket forget '5e/claims/it'\\''s a $copy'")
})
