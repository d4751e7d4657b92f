// Finds the subexpressions and selectors of an expression, with the editor's grammar.
import type { SyntaxNode } from '@lezer/common'
import { getType } from '@prometheus-io/codemirror-promql/dist/esm/parser/type'
import { ValueType } from '@prometheus-io/codemirror-promql/dist/esm/types'
import { parser } from '@prometheus-io/lezer-promql'

/** A binary operation that matches the series of two vectors. */
export interface Join {
  operator: string
  left: string
  right: string
  /** Whether `labels` are those of `on`, and not those of `ignoring`. */
  isOn: boolean
  labels: string[]
  isBool: boolean
  /** The side of `group_left` or `group_right`, and the labels that it copies from the other. */
  group: { side: 'left' | 'right'; labels: string[] } | undefined
}

export interface Subexpression {
  text: string
  /** Whether it is a range vector, which a range query cannot return. */
  isRange: boolean
  join: Join | undefined
  parts: Subexpression[]
}

const SELECTORS = new Set(['VectorSelector', 'MatrixSelector'])
const TIME_MODIFIERS = new Set(['OffsetExpr', 'StepInvariantExpr'])
const MODIFIERS = new Set([...TIME_MODIFIERS, 'AnchoredExpr', 'SmoothedExpr'])
const OTHERS = new Set(['AggregateExpr', 'BinaryExpr', 'FunctionCall', 'SubqueryExpr', 'UnaryExpr'])

/** A selector includes its range and offset: `x` in `x[5m] offset 1h` is not a subexpression. */
function isSelector(node: SyntaxNode | null): boolean {
  return node !== null && (SELECTORS.has(node.name) || (MODIFIERS.has(node.name) && isSelector(node.firstChild)))
}

function isRange(node: SyntaxNode | null): boolean {
  if (node === null) return false
  if (node.name === 'ParenExpr' || MODIFIERS.has(node.name)) return isRange(node.getChild('Expr'))
  return node.name === 'MatrixSelector' || node.name === 'SubqueryExpr'
}

function unquote(name: string): string {
  if (name.startsWith('`')) return name.slice(1, -1)
  return /^["']/.test(name) ? name.slice(1, -1).replace(/\\(["'\\])/g, '$1') : name
}

function joinOf(node: SyntaxNode, text: string): Join | undefined {
  // The grammar attaches the modifier in `a / b offset 1h` to the whole quotient, though it belongs to `b`.
  if (MODIFIERS.has(node.parent?.name ?? '')) return undefined
  let binary: SyntaxNode | null = node
  while (binary && MODIFIERS.has(binary.name)) binary = binary.firstChild
  if (binary?.name !== 'BinaryExpr') return undefined

  const { firstChild: left, lastChild: right } = binary
  let operator = left?.nextSibling
  while (operator?.type.isSkipped) operator = operator.nextSibling
  if (!left || !right || !operator || operator.name === 'Or') return undefined
  if ([left, right].some((side) => getType(side) === ValueType.scalar)) return undefined

  const textOf = ({ from, to }: SyntaxNode) => text.slice(from, to)
  const clause = binary.getChild('MatchingModifierClause')
  const [matching, copied] = clause?.getChildren('GroupingLabels') ?? []
  const namesOf = (list: SyntaxNode | undefined) =>
    ['LabelName', 'QuotedLabelName'].flatMap((kind) => list?.getChildren(kind) ?? []).map(textOf).map(unquote)
  return {
    operator: textOf(operator).toLowerCase(),
    left: textOf(left),
    right: text.slice(right.from, node.to),
    isOn: Boolean(clause?.getChild('On')),
    labels: namesOf(matching),
    isBool: binary.getChild('BoolModifier') !== null,
    group: copied && { side: clause?.getChild('GroupLeft') ? 'left' : 'right', labels: namesOf(copied) },
  }
}

export function hasJoin({ join, parts }: Subexpression): boolean {
  return join !== undefined || parts.some(hasJoin)
}

function subexpressionsBelow(node: SyntaxNode, text: string): Subexpression[] {
  const found: Subexpression[] = []
  for (let child = node.firstChild; child; child = child.nextSibling) {
    const parts = isSelector(child) ? [] : subexpressionsBelow(child, text)
    if (isSelector(child) || MODIFIERS.has(child.name) || OTHERS.has(child.name)) {
      found.push({ text: text.slice(child.from, child.to), isRange: isRange(child), join: joinOf(child, text), parts })
    } else found.push(...parts)
  }
  return found
}

export function subexpressionsOf(text: string): Subexpression[] {
  return subexpressionsBelow(parser.parse(text).topNode, text)
}

/** Every selector of an expression as a range selector over `range`, with its `offset` and `@`. */
export function rangeSelectorsOf(text: string, range: string): string[] {
  const found = new Set<string>()
  parser.parse(text).iterate({
    enter: ({ name, node }) => {
      if (name !== 'VectorSelector') return
      const inner = node.parent?.name === 'MatrixSelector' ? node.parent : node
      let modifiers = ''
      // The grammar attaches the modifier in `a + b offset 1h` to the whole sum, though it belongs to `b`.
      for (let at = inner; at.parent && (MODIFIERS.has(at.parent.name) || at.parent.to === at.to); at = at.parent) {
        if (TIME_MODIFIERS.has(at.parent.name)) modifiers += text.slice(at.to, at.parent.to)
      }
      found.add(`${text.slice(node.from, node.to)}[${range}]${modifiers}`)
    },
  })
  return [...found]
}
