// What each rule of `relabel_configs` did to a target. The API has only the labels after each rule.
import type { Labels } from '../api/query'
import type { RelabelRule, RelabelStep } from '../api/targets'

/** The API fills in every default, which would hide the few settings that the user wrote. */
const DEFAULTS: Partial<Record<string, unknown>> = { separator: ';', regex: '(.*)', replacement: '$1' }
const SETTINGS = ['source_labels', 'separator', 'regex', 'modulus', 'target_label', 'replacement'] as const

export interface Effect {
  rule: RelabelRule
  /** The source labels as the rule saw them. One that is missing is empty. */
  read: Labels
  /** The labels that are new or have a new value. */
  set: Labels
  removed: Labels
  drops: boolean
}

/** The settings of a rule besides its action, as they could be written in YAML. */
export function settingsOf(rule: RelabelRule): string[] {
  return SETTINGS.flatMap((name) => {
    const value = rule[name]
    if (value === undefined || value === null || value === DEFAULTS[name]) return []
    if (typeof value === 'object') return [`${name}: [${value.join(', ')}]`]
    return [`${name}: ${typeof value === 'string' && name !== 'target_label' ? quoted(value) : value}`]
  })
}

/** Single quotes leave the backslashes of a regular expression alone. */
const quoted = (text: string) => `'${text.replaceAll("'", "''")}'`

/** The effects up to the rule that drops the target, if one does. */
export function effectsOf(discovered: Labels, steps: readonly RelabelStep[]): Effect[] {
  const effects: Effect[] = []
  let before = new Map(Object.entries(discovered))
  for (const { rule, output, keep } of steps) {
    const after = keep ? new Map(Object.entries(output)) : before
    effects.push({
      rule,
      read: Object.fromEntries((rule.source_labels ?? []).map((name) => [name, before.get(name) ?? ''])),
      set: Object.fromEntries([...after].filter(([name, value]) => before.get(name) !== value)),
      // A label that was discovered empty is gone after any rule.
      removed: Object.fromEntries([...before].filter(([name, value]) => value !== '' && !after.has(name))),
      drops: !keep,
    })
    if (!keep) break
    before = after
  }
  return effects
}
