// Who is logged in. This only decides what the UI offers and shows: the node checks every request.
import { type User, user } from '../api/user'
import { useFetch } from '../ui/fetch'

export type Role = 'operator' | 'tenant'

let loading: Promise<User | null> | undefined
let known: User | undefined

/** `null` if the node does not say. The views show its errors, and the next call asks again. */
export function loadUser(): Promise<User | null> {
  loading ??= user().then(
    (loaded) => (known = loaded),
    () => {
      loading = undefined
      return null
    },
  )
  return loading
}

/** Undefined until the node has said who it is. */
export function knownUser(): User | undefined {
  return known
}

/** Undefined until the node has responded. */
export function useUser(): User | null | undefined {
  return useFetch('user', loadUser).data
}

/** Undefined until the node has responded. */
export function useRole(): Role | undefined {
  const current = useUser()
  if (current === undefined) return undefined
  return current?.restricted ? 'tenant' : 'operator'
}
