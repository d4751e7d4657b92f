// The order and the figures of a bucket's claims, and the command that removes one.
import type { BucketStatus, Claim } from '../api/bucket'

/** The claims are those of the last garbage collection, but the node knows its own objects as they are now. */
export function withOwnObjects({ claims, directory, namespaces }: BucketStatus): Claim[] {
  const objects = namespaces.reduce((sum, namespace) => sum + namespace.objects, 0)
  return claims.map((claim) => (claim.holder === directory && !claim.stale ? { ...claim, objects } : claim))
}

export function staleFirst(claims: readonly Claim[]): Claim[] {
  return claims.toSorted((a, b) => Number(b.stale) - Number(a.stale))
}

/** The key is a name in the bucket and gets pasted into a shell, so an unusual one is quoted. */
export function forgetCommand(key: string): string {
  const word = /^[\w./-]+$/.test(key) ? key : `'${key.replaceAll("'", "'\\''")}'`
  return `m3ring bucket forget ${word}`
}
