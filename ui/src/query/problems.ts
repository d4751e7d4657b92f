// The position in an API message: `1:5: parse error: …` before it, `(1:5)` at its end, or Graphite's
// `at character 5`.

export interface Problem {
  severity: 'error' | 'warning' | 'info'
  message: string
  /** Line and column count from 1. Without a line, the column counts the characters of the whole text. */
  line: number | null
  column: number
}

export function problemIn(severity: Problem['severity'], message: string): Problem | null {
  const character = / at character (\d+)/.exec(message)
  if (character) return { severity, message, line: null, column: Number(character[1]) }
  const position = /(?:^|[\s:])(\d+):(\d+): /.exec(message) ?? /\((\d+):(\d+)\)$/.exec(message)
  if (!position) return null
  return { severity, message, line: Number(position[1]), column: Number(position[2]) }
}

function offsetOf(text: string, { line, column }: Problem): number {
  if (line === null) return Array.from(text).slice(0, column - 1).join('').length
  const lines = text.split('\n')
  const before = lines.slice(0, line - 1).reduce((sum, one) => sum + one.length + 1, 0)
  // The API counts bytes, the editor UTF-16 units.
  const bytes = new TextEncoder().encode(lines[line - 1] ?? '').slice(0, column - 1)
  return Math.min(text.length, before + new TextDecoder().decode(bytes).length)
}

/** The range of the text that a problem marks: the word at its position, or one character. */
export function rangeOf(text: string, problem: Problem): { from: number; to: number } {
  const from = offsetOf(text, problem)
  const word = /^[\w:]+/.exec(text.slice(from))?.[0].length ?? 1
  const to = Math.min(text.length, from + word)
  return from === to ? { from: Math.max(0, from - 1), to } : { from, to }
}
