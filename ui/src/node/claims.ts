// The order of a bucket's claims, and the command that removes one.
import type { Claim } from '../api/bucket'

export function staleFirst(claims: readonly Claim[]): Claim[] {
  return claims.toSorted((a, b) => Number(b.stale) - Number(a.stale))
}

/** The key is a name in the bucket and gets pasted into a shell, so an unusual one is quoted. */
export function forgetCommand(key: string): string {
  const word = /^[\w./-]+$/.test(key) ? key : `'${key.replaceAll("'", "'\\''")}'`
  return `m3ring bucket forget ${word}`
}
