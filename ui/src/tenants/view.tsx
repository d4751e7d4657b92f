// The Tenants view: the list of tenants, or one of them.
import { useCallback } from 'preact/hooks'
import { type Tenancy, tenantsStatus } from '../api/tenants'
import { DocsLink } from '../docs/link'
import { changed } from '../explore/params'
import { usePolled } from '../node/polled'
import { ErrorBox, Notice } from '../ui/notice'
import { Link } from '../ui/router'
import type { ViewProps } from '../views'
import { TenantDetail } from './detail'
import { TenantList } from './list'
import './tenants.css'

/** A list of 10,000 tenants has megabytes, so it is loaded less often, and with the fewest metrics. */
const LIST = { everyMs: 30_000, metrics: 1 }
const DETAIL = { everyMs: 5000, metrics: 20 }

const EXAMPLE = `tenants:
  label: team          # each of its values is a tenant
  file: tenants.yml    # optional: the limits`

export function TenantsView({ params }: ViewProps) {
  const name = params.get('tenant') ?? ''
  return (
    <div class="tenants">
      {name !== '' && <Link params={changed(params, { tenant: '', metric: '' })}>All tenants</Link>}
      <Status key={name} name={name} params={params} />
    </div>
  )
}

/** The only tenant of a user who is restricted to it. */
function ownTenant({ defaults, tenants }: Tenancy): string | undefined {
  return defaults === undefined && tenants.length === 1 ? tenants[0]?.tenant : undefined
}

/** Loads and shows the tenant `name`, or all if it is empty. */
function Status({ name, params }: ViewProps & { name: string }) {
  const { everyMs, metrics } = name === '' ? LIST : DETAIL
  const load = useCallback((signal: AbortSignal) => tenantsStatus(name || undefined, metrics, signal), [name, metrics])
  const { data, error, now } = usePolled(everyMs, load)

  const own = name === '' && data?.enabled ? ownTenant(data) : undefined
  if (own) return <Status key={own} name={own} params={params} />

  const isLoading = !data && !error
  return (
    <div aria-busy={isLoading}>
      <ErrorBox error={error} onRetry={now} />
      {isLoading && <p class="muted">Loading…</p>}
      {data?.enabled === false && <Disabled />}
      {data?.enabled && (
        <>
          {[...(data.problems ?? []), ...data.warnings].map((text) => (
            <Notice key={text} tone="warn">
              {text}
            </Notice>
          ))}
          {name !== '' && data.tenants[0] ? (
            <TenantDetail tenancy={data} tenant={data.tenants[0]} params={params} />
          ) : (
            <TenantList tenancy={data} params={params} />
          )}
        </>
      )}
    </div>
  )
}

function Disabled() {
  return (
    <section class="panel">
      <h2>Tenants are off</h2>
      <p>
        To see the usage of each team and give it limits, start the nodes with <code>--tenants.label team</code>, or add
        this to their configuration:
      </p>
      <pre>{EXAMPLE}</pre>
      <p>
        <DocsLink topic="Tenants and limits" /> has the details.
      </p>
    </section>
  )
}
