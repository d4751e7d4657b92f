// The query history of this browser for each language, newest first.
import { readStored, store } from '../ui/stored'
import type { Language } from './state'

const KEPT_MAX = 200
const BYTES_MAX = 10_000
const KEYS = { promql: 'history', graphite: 'graphite-history' }

export function readHistory(language: Language): string[] {
  try {
    const kept: unknown = JSON.parse(readStored(KEYS[language]) ?? '[]')
    return Array.isArray(kept) ? kept.filter((one) => typeof one === 'string') : []
  } catch {
    return []
  }
}

export function remember(language: Language, expr: string): void {
  const text = expr.trim()
  if (text === '' || text.length > BYTES_MAX) return
  const others = readHistory(language).filter((one) => one !== text)
  store(KEYS[language], JSON.stringify([text, ...others].slice(0, KEPT_MAX)))
}

export function forget(language: Language): void {
  store(KEYS[language], '[]')
}
