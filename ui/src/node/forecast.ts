// Forecasts when the disk is full. A namespace grows by what is written now, and shrinks by what was written one
// retention ago.
import type { Block, Namespace } from '../api/node'

export interface Growing extends Pick<Namespace, 'bytes' | 'oldestSample' | 'retention'> {
  /** Bytes per second of the newest blocks. */
  recentRate?: number
}

/** The minimum age in seconds of a namespace's data for a forecast. */
export const AGE_MIN_S = 3600
/** A whole day evens out the daily cycle. */
const RECENT_MS = 86_400_000

/** Bytes per second of the last day. A block that began earlier counts in proportion. */
export function recentRate(blocks: readonly Block[], nowMs: number): number {
  let bytes = 0
  for (const { minTime, maxTime, stats } of blocks) {
    const end = Math.min(maxTime, nowMs)
    const overlap = end - Math.max(minTime, nowMs - RECENT_MS)
    if (overlap > 0) bytes += (stats.numBytes * overlap) / (end - minTime)
  }
  return bytes / (RECENT_MS / 1000)
}

/** Growth by `rate` bytes per second, which ends after `left` seconds. */
interface Growth {
  rate: number
  left: number
}

function growthsOf({ bytes, oldestSample, retention, recentRate: recent = 0 }: Growing, nowMs: number): Growth[] {
  const age = oldestSample === null ? 0 : (nowMs - oldestSample) / 1000
  if (age < AGE_MIN_S || bytes === 0) return []

  // Retention offsets the average rate once the oldest sample expires, and the excess once today's samples do. A
  // recent rate below the average does not count, since it lacks the samples that are not flushed yet.
  const kept = retention ?? Infinity
  const average = { rate: bytes / age, left: Math.max(0, kept - age) }
  return recent > average.rate ? [average, { rate: recent - average.rate, left: kept }] : [average]
}

/** The bytes that are written per second, and by how many the data grows before retention stops that. */
export function outlook(namespaces: readonly Growing[], nowMs: number): { rate: number; moreBytes: number } {
  const growths = namespaces.flatMap((namespace) => growthsOf(namespace, nowMs))
  return {
    rate: growths.reduce((sum, { rate }) => sum + rate, 0),
    moreBytes: growths.reduce((sum, { rate, left }) => sum + rate * left, 0),
  }
}

/**
 * Seconds until the disk is full; `Infinity` if retention keeps the data smaller than the disk, and `null` if no
 * namespace is old enough.
 */
export function secondsToFull(freeBytes: number, namespaces: readonly Growing[], nowMs: number): number | null {
  const growing = namespaces.flatMap((namespace) => growthsOf(namespace, nowMs))
  if (growing.length === 0) return null
  growing.sort((one, other) => one.left - other.left)
  let free = freeBytes
  let seconds = 0
  let rate = growing.reduce((sum, one) => sum + one.rate, 0)
  for (const one of growing) {
    const step = Math.max(0, one.left - seconds)
    if (free <= rate * step) return seconds + free / rate
    free -= rate * step
    seconds += step
    rate -= one.rate
  }
  return Infinity
}
