// The targets of all jobs as one list, and their counts by job.
import type { DroppedTarget, Target, Targets } from '../api/targets'
import { pairTexts } from '../rules/entries'

/** In the order of the list. */
export const STATES = ['down', 'unknown', 'up', 'dropped'] as const
export type State = (typeof STATES)[number]

/** `key` identifies the row in the URL, and `text` is what a search reads. */
export type Row = { key: string; text: string } & (
  | { state: Target['health']; target: Target }
  | { state: 'dropped'; target: DroppedTarget }
)

export type Job = { name: string } & Record<State, number>

export function rowsOf({ activeTargets, droppedTargets }: Targets): Row[] {
  const active = activeTargets.map((target): Row => {
    const key = [target.scrapePool, target.scrapeUrl, ...pairTexts(target.labels)].join(' ')
    const text = [key, target.owner ?? '', target.lastError, ...pairTexts(target.discoveredLabels)].join(' ')
    return { key, text, state: target.health, target }
  })

  // Discovered labels can be too long for a URL, and a position in the list changes with every discovery.
  const seen = new Map<string, number>()
  const dropped = droppedTargets.map((target): Row => {
    const place = `${target.scrapePool} ${target.discoveredLabels.__address__ ?? ''}`
    const repeat = seen.get(place) ?? 0
    seen.set(place, repeat + 1)
    return { key: `${place} ${repeat}`, text: pairTexts(target.discoveredLabels).join(' '), state: 'dropped', target }
  })
  return [...active, ...dropped].sort((one, other) => STATES.indexOf(one.state) - STATES.indexOf(other.state))
}

/** `dropped` includes the targets that are not listed because of `keep_dropped_targets`. */
export function jobsOf({ activeTargets, droppedTargetCounts }: Targets): Job[] {
  const jobs = new Map<string, Job>()
  for (const [name, dropped] of Object.entries(droppedTargetCounts)) {
    jobs.set(name, { name, down: 0, unknown: 0, up: 0, dropped })
  }
  for (const { scrapePool, health } of activeTargets) {
    const job = jobs.get(scrapePool)
    if (job) job[health] += 1
  }
  return [...jobs.values()]
}
