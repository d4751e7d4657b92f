// Whether the user sees the whole node. This only decides what the UI offers: the node checks every request.
import { flags } from '../api/names'
import { ApiError } from '../api/request'
import { useFetch } from '../ui/fetch'

export type Role = 'operator' | 'tenant'

let role: Promise<Role> | undefined

/** The flags are a cheap endpoint that rejects restricted users. Other errors are for the views to show. */
function loadRole(): Promise<Role> {
  role ??= flags().then(
    () => 'operator',
    (error: unknown) => (error instanceof ApiError && error.status === 403 ? 'tenant' : 'operator'),
  )
  return role
}

/** Undefined until the node has responded. */
export function useRole(): Role | undefined {
  return useFetch('role', loadRole).data
}
