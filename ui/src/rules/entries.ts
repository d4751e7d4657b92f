// The rules of all groups as one list, with their states, filters and orders.
import type { Labels } from '../api/query'
import type { Alert, Group, Rule } from '../api/rules'
import { hasWords } from '../ui/search'

/** The most urgent first. `ok` is a healthy recording rule. */
export const STATES = ['firing', 'failing', 'unknown', 'pending', 'inactive', 'ok'] as const
export type State = (typeof STATES)[number]

export interface Entry {
  key: string
  group: Group
  rule: Rule
  states: State[]
  /** The rule's alerts that match the filters, firing ones first. */
  alerts: Alert[]
}

/** State and health. The API calls a failing rule without alerts inactive, though nobody knows whether it is. */
export function statesOf({ health, state }: Rule): State[] {
  if (health === 'ok') return [state ?? 'ok']
  const problem = health === 'err' ? 'failing' : 'unknown'
  return state === 'firing' || state === 'pending' ? [state, problem] : [problem]
}

export function pairTexts(labels: Labels = {}): string[] {
  return Object.entries(labels).map(([name, value]) => `${name}=${value}`)
}

export function entriesOf(groups: readonly Group[]): Entry[] {
  return groups.flatMap((group) => {
    // Names can repeat in a group. A position would change the links to all later rules with every edit.
    const seen = new Map<string, number>()
    return group.rules.map((rule) => {
      const repeat = seen.get(rule.name) ?? 0
      seen.set(rule.name, repeat + 1)
      const key = JSON.stringify([...pairTexts(group.tenant), group.file, group.name, rule.name, repeat])
      const alerts = (rule.alerts ?? []).toSorted((a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state))
      return { key, group, rule, states: statesOf(rule), alerts }
    })
  })
}

/** A firing rule can have pending alerts too. */
export function hasState({ states, alerts }: Entry, state: State): boolean {
  return states.includes(state) || alerts.some((alert) => alert.state === state)
}

const textOf = ({ labels, annotations }: Rule | Alert) => [...pairTexts(labels), ...pairTexts(annotations)].join(' ')

/** The rules that contain all words, or have alerts that do. */
export function search(entries: readonly Entry[], words: readonly string[]): readonly Entry[] {
  if (words.length === 0) return entries
  return entries.flatMap((entry) => {
    const { group, rule } = entry
    const place = [group.file, group.name, group.leader, ...pairTexts(group.tenant)]
    const text = [...place, rule.name, rule.query, rule.lastError, textOf(rule)].join(' ')
    if (hasWords(text, words)) return [entry]

    const alerts = entry.alerts.filter((alert) => hasWords(`${text} ${textOf(alert)}`, words))
    return alerts.length > 0 ? [{ ...entry, alerts }] : []
  })
}

/** The rules in any of `states`, or all if there is none. A filter for firing or pending applies to their alerts too. */
export function inStates(entries: readonly Entry[], states: readonly State[]): readonly Entry[] {
  if (states.length === 0) return entries
  const found = entries.filter((entry) => states.some((state) => hasState(entry, state)))
  if (!states.includes('firing') && !states.includes('pending')) return found
  return found.map((entry) => ({ ...entry, alerts: entry.alerts.filter((alert) => states.includes(alert.state)) }))
}

/** The first is the default. Rules with equal keys keep the order of their files. */
export const ORDERS = [
  { name: '', title: 'By state', by: ({ states }: Entry) => STATES.findIndex((state) => states.includes(state)) },
  { name: 'group', title: 'By group', by: () => 0 },
  { name: 'duration', title: 'Slowest first', by: ({ rule }: Entry) => -rule.evaluationTime },
] as const
