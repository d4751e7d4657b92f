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
/** Blocks with less than this share of the recent bytes hold stray samples, and do not show when writing began. */
const STRAY_SHARE = 0.01

/** When writing began, or some time before the last day if it began earlier. */
function writingSince(blocks: readonly Block[], nowMs: number, oldestMs: number | null, startedMs: number): number {
  // The blocks just before the last day tell a restart from a first start.
  const recent = blocks
    .filter(({ minTime, maxTime }) => maxTime + Math.max(RECENT_MS, maxTime - minTime) > nowMs - RECENT_MS)
    .sort((one, other) => one.minTime - other.minTime)
  let strayBytes = STRAY_SHARE * recent.reduce((sum, { stats }) => sum + stats.numBytes, 0)
  for (const { minTime, maxTime, stats } of recent) {
    strayBytes -= stats.numBytes
    // A block's times are those of its period, and its first sample can be much later.
    if (strayBytes < 0) return [oldestMs, startedMs].find((ms) => ms !== null && ms >= minTime && ms < maxTime) ?? minTime
  }
  return nowMs
}

/**
 * Bytes per second of the last day, or since writing began. A block that began earlier counts in proportion.
 * `oldestMs` is the time of the oldest sample, and `startedMs` that of the node's start.
 */
export function recentRate(blocks: readonly Block[], nowMs: number, oldestMs: number | null, startedMs: number): number {
  const since = Math.min(writingSince(blocks, nowMs, oldestMs, startedMs), nowMs - AGE_MIN_S * 1000)
  const from = Math.max(since, nowMs - RECENT_MS)
  let bytes = 0
  for (const { minTime, maxTime, stats } of blocks) {
    const end = Math.min(maxTime, nowMs)
    const overlap = end - Math.max(minTime, from)
    if (overlap > 0) bytes += (stats.numBytes * overlap) / (end - Math.max(minTime, since))
  }
  return bytes / ((nowMs - from) / 1000)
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
