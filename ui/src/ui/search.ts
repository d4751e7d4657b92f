// Matching of search texts that have several words.

const QUOTED = /"(?:[^"\\]|\\.)*"/g
/** A label as a click copies it: `job="api"`, or `"service.name"="api"`. */
const MATCHER = `(?:${QUOTED.source}|\\w+)=${QUOTED.source}`
const WORD = new RegExp(`${MATCHER}(?!\\S)|\\S+`, 'g')
const ONLY_MATCHER = new RegExp(`^${MATCHER}$`)

/** The words of a search text, in lower case, the longest first. A matcher is one word, even if it has spaces. */
export function wordsOf(text: string): string[] {
  const words: string[] = text.toLowerCase().match(WORD) ?? []
  return words.sort((a, b) => b.length - a.length)
}

/** A matcher as lists show its label: `job=api`. */
function unquote(matcher: string): string {
  try {
    return matcher.replace(QUOTED, (quoted) => JSON.parse(quoted) as string)
  } catch {
    // A backslash that escapes nothing.
    return matcher
  }
}

/** Whether `text` contains every word, in any order. It may contain a matcher with or without the quotes. */
export function hasWords(text: string, words: readonly string[]): boolean {
  const lower = text.toLowerCase()
  return words.every((word) => lower.includes(word) || (ONLY_MATCHER.test(word) && lower.includes(unquote(word))))
}

/** Whether `text` contains the letters of every word in their order, with others in between. */
export function hasLetters(text: string, words: readonly string[]): boolean {
  const lower = text.toLowerCase()
  return words.every((word) => {
    let from = 0
    for (const letter of word) {
      from = lower.indexOf(letter, from) + 1
      if (from === 0) return false
    }
    return true
  })
}

/** A regular expression that matches `text` literally, in JavaScript and in PromQL. */
export function escapeRegex(text: string): string {
  return text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
}
