// Finds the label that multiplies a metric's series.
import type { NameCount } from '../api/metrics'
import { labelNames, labelValues } from '../api/names'
import { labelName, matcher } from '../explore/selector'
import { tenantMatcher } from '../scope/scope'

/** The values of one label that are counted. */
export const VALUES_MAX = 10_000
/** Each label takes a request. */
export const LABELS_MAX = 100

/** Selects a metric of one tenant. */
export function tenantSelector(label: string, tenant: string, metric: string): string {
  return `{${matcher('__name__', metric)}, ${tenantMatcher(label, tenant)}}`
}

/**
 * The number of values of each label since `start`, the largest first. It uses label searches, because the cardinality
 * statistics cover one node, and the series may be more than a tenant may fetch.
 */
export async function valueCounts(selector: string, start: number, signal: AbortSignal): Promise<NameCount[]> {
  const selection = { match: [selector], start }
  const names = await labelNames({ ...selection, limit: LABELS_MAX }, signal)

  // One at a time, to stay within the tenant's max_concurrent_queries.
  const counts = []
  for (const name of names.data) {
    const values = await labelValues(name, { ...selection, limit: VALUES_MAX }, signal)
    counts.push({ name, value: values.data.length })
  }
  return counts.sort((a, b) => b.value - a.value)
}

/** The number of a label's values over time, which shows when it began to grow. */
export function valuesQuery(selector: string, label: string): string {
  return `count(count by (${labelName(label)}) (${selector}))`
}
