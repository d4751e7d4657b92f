// The namespaces and tenants that a user can choose from.
import { readyNamespaces } from '../api/node'
import { tenantNames, tenantsStatus } from '../api/tenants'
import { formatDuration, parseDuration } from '../query/time'
import { ANONYMOUS, RAW } from './scope'

const TENANTS_MAX = 10_000

export interface Choice {
  value: string
  title: string
}

/** Turns Go's `8760h0m0s` into `1y`. */
const shorten = (duration: string) => formatDuration(parseDuration(duration) ?? 0)

/** Empty if there are only raw samples. */
export async function storageChoices(signal: AbortSignal): Promise<Choice[]> {
  const aggregated = (await readyNamespaces(signal)).filter(({ attributes }) => attributes.metricsType === 'aggregated')
  const choices = aggregated.map(({ id, attributes }) => {
    const value = `${shorten(attributes.resolution)}:${shorten(attributes.retention)}`
    return { value, title: `${id} (${value})` }
  })
  return choices.length === 0 ? [] : [{ value: RAW, title: 'unaggregated' }, ...choices]
}

/** Empty if tenants are off. */
export async function tenantChoices(signal: AbortSignal): Promise<Choice[]> {
  // The status of all tenants can have megabytes, and that of any one names the label.
  const status = await tenantsStatus(ANONYMOUS, 1, signal)
  if (!status.enabled) return []

  const names = new Set([...(await tenantNames(status.label, TENANTS_MAX, signal)), ANONYMOUS])
  return [...names].map((name) => ({ value: `${status.label}=${name}`, title: name }))
}
