// Who the client is for the node.
import { fetchData } from './request'

export interface User {
  /** `null` without a login. */
  name: string | null
  permissions: string[]
  /** Whether the user sees only the series of a tenant. */
  restricted: boolean
}

export async function user(): Promise<User> {
  return (await fetchData<User>('api/v1/status/user')).data
}
