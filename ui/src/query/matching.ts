// Repeats PromQL's vector matching on the labels of both sides, to say why a join has no result.
import type { Labels } from '../api/query'
import { labelName, quote } from '../explore/selector'
import { counted } from '../ui/units'
import type { Join } from './subexpressions'
import { seriesText } from './text'

const COMPARISONS = new Set(['==', '!=', '<', '<=', '>', '>='])
const SIDES = ['left', 'right'] as const

export type Sides = Record<(typeof SIDES)[number], readonly Labels[]>

/** The number of series on each side that have the same matching labels. */
export interface MatchGroup {
  labels: string
  left: number
  right: number
}

export interface Diagnosis {
  reasons: string[]
  groups: MatchGroup[]
  /** A clause with which some series would match. */
  suggestion?: string
}

const isMatch = ({ left, right }: MatchGroup) => left > 0 && right > 0

function labelNames(series: readonly Labels[]): string[] {
  return [...new Set(series.flatMap((one) => Object.keys(one)))].filter((name) => name !== '__name__').sort()
}

function matchingLabels({ isOn, labels }: Join, { left, right }: Sides): string[] {
  return isOn ? labels : labelNames([...left, ...right]).filter((name) => !labels.includes(name))
}

function groupsOf(names: readonly string[], sides: Sides): MatchGroup[] {
  const groups = new Map<string, MatchGroup>()
  for (const side of SIDES) {
    for (const series of sides[side]) {
      const labels = seriesText(Object.fromEntries(Object.entries(series).filter(([name]) => names.includes(name))))
      const group = groups.get(labels) ?? { labels, left: 0, right: 0 }
      group[side]++
      groups.set(labels, group)
    }
  }
  return [...groups.values()]
}

/** Why this label alone prevents every match, if it does. */
function conflictOf(name: string, sides: Sides): string | undefined {
  if (groupsOf([name], sides).some(isMatch)) return undefined

  const [left, right] = SIDES.map((side) => sides[side].find((series) => Object.hasOwn(series, name))?.[name])
  if (left === undefined) return `Only the right side has the label ${name}.`
  if (right === undefined) return `Only the left side has the label ${name}.`
  return `No value of ${name} is on both sides: the left has ${quote(left)}, for example, and the right ${quote(right)}.`
}

/** The first label without which some series would match. */
function obstacleOf(names: readonly string[], sides: Sides): string | undefined {
  return names.find((_, at) => groupsOf(names.toSpliced(at, 1), sides).some(isMatch))
}

function whyMatchesAreLost(operator: string, matches: number): string {
  if (operator === 'unless') return 'Every series on the left has a match on the right, so unless removes it.'
  const cause = COMPARISONS.has(operator) ? 'the comparison is false' : 'their types do not allow the operation'
  return `The labels match in ${counted(matches, 'group')}, but ${cause}, or the sides have no samples at the same time.`
}

/** Undefined if nothing would match, or many series with many, which only `and` allows. */
function clauseOf({ operator, isBool, group }: Join, names: readonly string[], sides: Sides): string | undefined {
  const groups = groupsOf(names, sides)
  if (!groups.some(isMatch)) return undefined

  const list = (labels: readonly string[]) => `(${labels.map(labelName).join(', ')})`
  const clause = `${isBool ? 'bool ' : ''}on ${list(names)}`
  const [many = group?.side, alsoMany] = SIDES.filter((side) => groups.some((one) => one[side] > 1))
  if (operator === 'and' || !many) return clause

  // PromQL rejects a label that is in both lists.
  const copied = many === group?.side ? group.labels.filter((name) => !names.includes(name)) : []
  return alsoMany ? undefined : `${clause} group_${many} ${list(copied)}`
}

/** Completes the labels that agree with others of both sides, since a wrong clause may have left out the right ones. */
function suggest(join: Join, agreeing: readonly string[], sides: Sides): string | undefined {
  const [left, right] = [labelNames(sides.left), labelNames(sides.right)]
  if (left.length === 0 || right.length === 0) return clauseOf(join, [], sides)

  const matchesOn = (names: string[]) => groupsOf(names, sides).filter(isMatch)
  const seriesOn = (names: string[]) => matchesOn(names).reduce((sum, group) => sum + group.left + group.right, 0)
  // The label with the most values in common is the likeliest to identify a series.
  const candidates = left
    .filter((name) => right.includes(name) && !agreeing.includes(name))
    .map((name) => ({ name, values: matchesOn([name]).length }))
    .sort((one, other) => other.values - one.values)

  const names = agreeing.filter((name) => left.includes(name) || right.includes(name))
  // `on ()` would pair series that have nothing in common.
  const clause = () => (names.length === 0 ? undefined : clauseOf(join, names.toSorted(), sides))
  for (const { name } of candidates) {
    const matched = seriesOn([...names, name])
    if (matched > 0 && (clause() === undefined || matched === seriesOn(names))) names.push(name)
  }
  return clause()
}

/** Explains a join that is known to be empty. */
export function diagnose(join: Join, sides: Sides): Diagnosis {
  const empty = SIDES.filter((side) => sides[side].length === 0)
  if (empty.length > 0) return { reasons: empty.map((side) => `The ${side} side has no series.`), groups: [] }

  const names = matchingLabels(join, sides)
  const groups = groupsOf(names, sides)
  const matches = groups.filter(isMatch).length
  if (matches > 0 || join.operator === 'unless') return { reasons: [whyMatchesAreLost(join.operator, matches)], groups }

  const conflicts = names.map((name) => conflictOf(name, sides))
  // One unrelated series can share a label's value with the other side, and so hide the conflict.
  const obstacle = conflicts.some(Boolean) ? undefined : obstacleOf(names, sides)
  const agreeing = names.filter((name, at) => conflicts[at] === undefined && name !== obstacle)
  const reasons = [
    `No series on the left agrees with one on the right in ${names.join(', ')}.`,
    ...conflicts.filter((conflict) => conflict !== undefined),
    ...(obstacle === undefined ? [] : [`Some differ only in ${obstacle}.`]),
  ]
  const suggestion = suggest(join, agreeing, sides)
  return { reasons, groups, ...(suggestion && { suggestion }) }
}
