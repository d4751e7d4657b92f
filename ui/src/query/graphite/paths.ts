// Paths as they are written in a target.

/** Escapes the characters of a node that mean something in a glob or in a target. */
export function escapeNode(text: string): string {
  return text.replace(/[\\*?[\]{}(),|"'=\s]/g, '\\$&')
}

/** The glob for the children of a path, which is given as its escaped nodes. */
export function childrenOf(nodes: readonly string[]): string {
  return [...nodes, '*'].join('.')
}

/** The target that selects a path. Braces keep one such as `1.5` or `true` from being read as a constant. */
export function targetOf(nodes: readonly string[]): string {
  const path = nodes.join('.')
  const isConstant = /^([+-]?(\d+\.?\d*(e[+-]?\d+)?|inf)|true|false|none)$/i.test(path)
  return isConstant ? path.replace(/^[^.]+/, '{$&}') : path
}

/** An escape, a pair of braces, a closed string, or one character. */
const PARTS = /\\.|\{[^{}]*\}|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[^]/g

/** The path that ends `text`, which is a target up to the cursor. Null within a string. */
export function pathBefore(text: string): string | null {
  let path = ''
  for (const [part] of text.matchAll(PARTS)) {
    if (part === '"' || part === "'") return null
    path = /^[\s(),|="']/.test(part) ? '' : path + part
  }
  return path
}
