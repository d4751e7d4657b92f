// The query history of this browser for each user and language, newest first.
import { knownUser, loadUser } from '../scope/user'
import { readStored, store } from '../ui/stored'
import type { Language } from './state'

const KEPT_MAX = 200
const BYTES_MAX = 10_000
const KEYS = { promql: 'history', graphite: 'graphite-history' }

/** Undefined as long as it is unknown whose history it would be. */
function keyOf(language: Language): string | undefined {
  const name = knownUser()?.name
  if (name === undefined) return undefined
  return name === null ? KEYS[language] : `${KEYS[language]}:${name}`
}

function write(language: Language, history: string[]): void {
  const key = keyOf(language)
  if (key !== undefined) store(key, JSON.stringify(history))
}

export function readHistory(language: Language): string[] {
  const key = keyOf(language)
  if (key === undefined) return []
  try {
    const kept: unknown = JSON.parse(readStored(key) ?? '[]')
    return Array.isArray(kept) ? kept.filter((one) => typeof one === 'string') : []
  } catch {
    return []
  }
}

export function remember(language: Language, expr: string): void {
  const text = expr.trim()
  if (text === '' || text.length > BYTES_MAX) return
  void loadUser().then(() => {
    const others = readHistory(language).filter((one) => one !== text)
    write(language, [text, ...others].slice(0, KEPT_MAX))
  })
}

export function forget(language: Language): void {
  write(language, [])
}
