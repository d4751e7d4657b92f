// What each limit means, and how close a tenant is to it.
import type { Tenant } from '../api/tenants'
import { bytes, count, rate, span } from '../ui/units'

/** The threshold of the alert M3ringTenantNearLimit. */
const NEAR_SHARE = 0.8

interface Kind {
  title: string
  format: (value: number | undefined) => string
  /** What is counted as beyond the limit, in the singular and the plural. */
  nouns?: readonly [string, string]
}

const SAMPLES = ['sample', 'samples'] as const
const QUERIES = ['query', 'queries'] as const
const GROUPS = ['group', 'groups'] as const

/** By key, in the order in which they are shown. */
const KINDS: Readonly<Record<string, Kind>> = {
  max_global_series_per_user: { title: 'Active series', format: count, nouns: SAMPLES },
  max_global_series_per_metric: { title: 'Series of one metric', format: count, nouns: SAMPLES },
  ingestion_rate: { title: 'Samples per second', format: rate, nouns: SAMPLES },
  ingestion_burst_size: { title: 'Samples in a burst', format: count },
  max_global_metadata_per_user: { title: 'Metadata entries', format: count, nouns: ['entry', 'entries'] },
  max_concurrent_queries: { title: 'Running queries', format: count, nouns: QUERIES },
  max_outstanding_requests_per_tenant: { title: 'Waiting queries', format: count, nouns: QUERIES },
  query_weight: { title: 'Query weight', format: rate },
  max_fetched_series_per_query: { title: 'Series of one query', format: count, nouns: QUERIES },
  max_total_query_length: { title: 'Range of one query', format: span, nouns: QUERIES },
  max_query_memory_bytes: { title: 'Query memory', format: bytes, nouns: QUERIES },
  ruler_max_rules_per_rule_group: { title: 'Rules of one group', format: count, nouns: GROUPS },
  ruler_max_rule_groups_per_tenant: { title: 'Rule groups', format: count, nouns: GROUPS },
  compactor_blocks_retention_period: { title: 'Retention', format: span },
}

type Figures = Pick<Tenant, 'limits' | 'usage' | 'exceeded'>

export interface Limit extends Kind {
  key: string
  value: number | undefined
  usage: number | undefined
  /** Usage over value; NaN if either is missing. */
  share: number
  exceeded: number
}

function limitOf({ limits, usage, exceeded }: Figures, key: string): Limit {
  const kind = KINDS[key] ?? { title: key, format: count }
  const share = (usage[key] ?? NaN) / (limits[key] ?? NaN)
  return { ...kind, key, value: limits[key], usage: usage[key], share, exceeded: exceeded[key] ?? 0 }
}

/** The limits that are set, used or were exceeded. */
export function limitsOf(tenant: Figures): Limit[] {
  const all = Object.keys({ ...KINDS, ...tenant.limits }).map((key) => limitOf(tenant, key))
  return all.filter(({ value, usage = 0, exceeded }) => value !== undefined || usage > 0 || exceeded > 0)
}

/** The limit of which the tenant uses the largest share. */
export function nearestLimit(tenant: Figures): Limit | undefined {
  const all = Object.keys(tenant.limits).map((key) => limitOf(tenant, key))
  return all.filter(({ share }) => share >= 0).sort((a, b) => b.share - a.share)[0]
}

export function toneOf(share: number): 'good' | 'warn' | 'bad' {
  if (share >= 1) return 'bad'
  return share >= NEAR_SHARE ? 'warn' : 'good'
}
