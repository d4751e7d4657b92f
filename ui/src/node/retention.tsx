// The retention rules in force, and a dry run of others.
import { useState } from 'preact/hooks'
import { flags } from '../api/names'
import type { NodeStatus } from '../api/node'
import { type RetentionRun, type RetentionUsage, tryRetention } from '../api/retention'
import { formatDuration } from '../query/time'
import { useFetch } from '../ui/fetch'
import { ErrorBox, Notice } from '../ui/notice'
import { type Column, Table } from '../ui/table'
import { bytes, count } from '../ui/units'

const EXAMPLE = `- {selector: '{env="dev"}', keep: 7d}
- {selector: '{job="node"}', keep: 30d, then: ["5m:1y"]}`

interface Kept {
  name: string
  keep: string
  then?: string[]
}

type Row = RetentionUsage & Kept

function figure(name: keyof RetentionUsage, title: string, format = bytes): Column<Row> {
  return { name, title, numeric: true, by: (row) => row[name], cell: (row) => format(row[name]) }
}

const KEPT_COLUMNS: Column<Kept>[] = [
  { name: 'Applies to', cell: ({ name }) => <code>{name}</code> },
  { name: 'Keep', cell: ({ keep, then = [] }) => [keep, ...then].join(', then ') },
]

const COLUMNS: Column<Row>[] = [
  ...KEPT_COLUMNS,
  figure('series', 'Series', count),
  figure('bytes', 'Stored'),
  figure('hiddenBytes', 'Past retention'),
  figure('newlyHiddenBytes', 'Would disappear'),
  figure('restoredBytes', 'Would come back'),
]

export function RetentionRules({ status: { retentionRules = [], namespaces } }: { status: NodeStatus }) {
  const size = useFetch('flags', flags).data?.retentionSize ?? 'none'
  const rows: Kept[] = [
    ...retentionRules.map((rule) => ({ ...rule, name: rule.selector })),
    ...namespaces.map(({ name, retention, aggregated }) => ({
      name: `${aggregated || retentionRules.length === 0 ? '' : 'the rest of '}namespace ${name}`,
      keep: retention === null ? 'unlimited' : formatDuration(retention * 1000),
    })),
  ]
  return (
    <section class="panel">
      <h2>Retention in force</h2>
      <Table caption="Retention in force" columns={KEPT_COLUMNS} rows={rows} keyOf={(row) => rows.indexOf(row)} />
      {size !== 'none' && (
        <p>
          <code>retentionSize</code> is <b>{size}</b>. Beyond that, the oldest blocks leave the disk, even within their retention.
        </p>
      )}
      <p class="muted">A tenant can have its own retention for series that no rule matches. A test lists those too.</p>
    </section>
  )
}

export function Retention() {
  const [sent, setSent] = useState({ round: 0, rules: '' })
  const run = useFetch(sent.round === 0 ? null : String(sent.round), (signal) => tryRetention(sent.rules, signal))
  const submit = (event: Event) => {
    event.preventDefault()
    const rules = new FormData(event.currentTarget as HTMLFormElement).get('rules') as string
    setSent({ round: sent.round + 1, rules })
  }
  return (
    <section class="panel" aria-label="Test retention" aria-busy={run.busy}>
      <h2>Test retention rules</h2>
      <form onSubmit={submit}>
        <textarea name="rules" class="mono" aria-label="Retention rules" placeholder={EXAMPLE} rows={4} spellcheck={false} />
        <div class="row">
          <button type="submit" disabled={run.busy}>
            Test
          </button>
          <span class="muted">A dry run of these rules in place of the configured ones, or of those if the field is empty.</span>
        </div>
      </form>
      <ErrorBox error={run.error} />
      {run.data && !run.busy && <Result run={run.data} />}
    </section>
  )
}

function Result({ run }: { run: RetentionRun }) {
  const rows: Row[] = [
    ...run.rules.map((rule) => ({ ...rule, name: rule.selector })),
    ...run.tenants.map((one) => ({ ...one, name: `the rest of tenant ${one.tenant}` })),
    { ...run.namespace, name: `the rest of namespace ${run.namespace.name}` },
  ]
  return (
    <>
      <p role="status">
        Of <b>{bytes(run.total.bytes)}</b> on all replicas, <b>{bytes(run.total.newlyHiddenBytes)}</b> would disappear and{' '}
        <b>{bytes(run.total.restoredBytes)}</b> would come back.{run.inForce && ' These retentions are in force.'}
      </p>
      {run.needsForce && (
        <Notice tone="warn">
          This change hides over half of the visible bytes. It takes effect only with <code>force: true</code> in the rule,
          or after <code>POST /api/v1/retention/force</code>.
        </Notice>
      )}
      {run.warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      <Table caption="Retentions" columns={COLUMNS} rows={rows} keyOf={({ name }) => name} />
    </>
  )
}
