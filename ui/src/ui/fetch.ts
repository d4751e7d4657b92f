// Loads data whenever the inputs of a component change.
import { createContext } from 'preact'
import { useCallback, useContext, useLayoutEffect, useState } from 'preact/hooks'
import { isAborted } from '../api/request'

/** Identifies the namespace and the tenant. When it changes, all results are discarded at once and loaded again. */
export const ScopeKey = createContext('')

export interface Fetched<T> {
  /** The last result. It stays while the next one loads, so that nothing flickers. */
  data: T | undefined
  error: unknown
  busy: boolean
  retry: () => void
}

/** Calls `load` when `key` changes, and aborts the previous call; `null` loads nothing. `key` must cover all inputs. */
export function useFetch<T>(key: string | null, load: (signal: AbortSignal) => Promise<T>): Fetched<T> {
  const scope = useContext(ScopeKey)
  const [result, setResult] = useState<{ key: string | null; scope?: string; data?: T; error?: unknown }>({ key: null })
  const [round, setRound] = useState(0)
  const retry = useCallback(() => setRound((last) => last + 1), [])
  // A layout effect runs before the others, and the request takes longest.
  useLayoutEffect(() => {
    if (key === null) return
    const controller = new AbortController()
    load(controller.signal).then(
      (data) => {
        if (!controller.signal.aborted) setResult({ key, scope, data })
      },
      (error: unknown) => {
        if (!isAborted(error) && !controller.signal.aborted) setResult({ key, scope, error })
      },
    )
    return () => controller.abort()
    // `load` is not a dependency: the key covers its inputs.
  }, [key, scope, round])
  const isInScope = result.scope === scope
  const isCurrent = isInScope && result.key === key
  return {
    data: key === null || !isInScope ? undefined : result.data,
    error: isCurrent ? result.error : undefined,
    busy: key !== null && !isCurrent,
    retry,
  }
}
