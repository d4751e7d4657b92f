// The Rules view, with all rules and the preview, and the Alerts view, with alerting rules and their alerts.
import type { ComponentChildren } from 'preact'
import { useMemo } from 'preact/hooks'
import { alertmanagers, type RulesResponse, rulesWithAlerts, rulesWithoutAlerts } from '../api/rules'
import { DocsLink } from '../docs/link'
import { usePolled } from '../node/polled'
import { ErrorBox, Notice } from '../ui/notice'
import { Link, paramsOf } from '../ui/router'
import { count, counted, plural } from '../ui/units'
import type { ViewProps } from '../views'
import { entriesOf, type Entry, hasState } from './entries'
import { List } from './list'
import { Preview } from './preview'
import './rules.css'

/** The state of 10,000 rules has several megabytes. */
const EVERY_MS = 10_000

const EXAMPLE = `groups:
  - name: targets
    rules:
      - alert: TargetDown
        expr: up == 0
        for: 5m`

const PROBLEMS = [
  { state: 'failing', tone: 'bad', text: 'failing. Alerts may be missing or out of date.' },
  { state: 'unknown', tone: 'warn', text: 'not evaluated yet, or no leader responds. Alerts may be missing.' },
] as const

interface Loaded {
  entries: readonly Entry[]
  nowMs: number
  /** Whether the absence of alerts can be trusted. */
  isHealthy: boolean
}

export function RulesView({ params }: ViewProps) {
  if (params.has('preview')) return <Preview params={params} />
  return <Status load={rulesWithoutAlerts}>{(loaded) => <Rules params={params} {...loaded} />}</Status>
}

export function AlertsView({ params }: ViewProps) {
  return <Status load={rulesWithAlerts}>{(loaded) => <Alerts params={params} {...loaded} />}</Status>
}

interface StatusProps {
  load: (signal: AbortSignal) => Promise<RulesResponse>
  children: (loaded: Loaded) => ComponentChildren
}

/** Polls the rules and shows their problems, whatever the filters. Recording rules count too: alerts read them. */
function Status({ load, children }: StatusProps) {
  const { data, error, atMs, now } = usePolled(EVERY_MS, load)
  const entries = useMemo(() => entriesOf(data?.data.groups ?? []), [data])
  // A stale list would look healthy while the node is unreachable.
  if (error) return <ErrorBox error={error} onRetry={now} />
  if (!data) return <p aria-busy="true">Loading rules…</p>

  const problems = PROBLEMS.flatMap((problem) => {
    const rules = entries.filter((entry) => hasState(entry, problem.state)).length
    return rules > 0 ? [{ ...problem, rules }] : []
  })
  return (
    <div class="rules">
      {problems.map(({ state, tone, text, rules }) => (
        <Notice key={state} tone={tone}>
          <Link params={paramsOf('rules', { state })}>{counted(rules, 'rule')}</Link>{' '}
          {plural(rules, 'is', 'are')} {text}
        </Notice>
      ))}
      {[...new Set(data.warnings)].map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      {children({ entries, nowMs: atMs, isHealthy: problems.length + data.warnings.length === 0 })}
    </div>
  )
}

function Rules({ params, entries, nowMs }: ViewProps & Loaded) {
  if (entries.length === 0) return <Empty title="No alerting or recording rules" />
  const groups = new Set(entries.map(({ group }) => group))
  return (
    <>
      <p class="summary">
        {counted(entries.length, 'rule')} in {counted(groups.size, 'group')}.{' '}
        <Link params={paramsOf('rules', { preview: '' })}>Preview a new alerting rule</Link>
      </p>
      <List params={params} entries={entries} nowMs={nowMs} hasTypes />
    </>
  )
}

function Alerts({ params, entries, nowMs, isHealthy }: ViewProps & Loaded) {
  const alerting = useMemo(() => entries.filter(({ rule }) => rule.type === 'alerting'), [entries])
  if (alerting.length === 0) return <Empty title="No alerting rules" />

  const alerts = alerting.flatMap((entry) => entry.alerts)
  const firing = alerts.filter(({ state }) => state === 'firing').length
  return (
    <>
      <p class="summary">
        {alerts.length > 0 && (
          <b class={firing > 0 ? 'tone-bad' : 'tone-warn'}>
            {counted(firing, 'alert')} firing, {count(alerts.length - firing)} pending.{' '}
          </b>
        )}
        {!isHealthy && <b class="tone-warn">Alerts may be missing or not delivered: see above.</b>}
        {isHealthy && alerts.length === 0 && <b class="tone-good">No alerts. All rules are healthy.</b>}
      </p>
      <Alertmanagers />
      <List params={params} entries={alerting} nowMs={nowMs} />
    </>
  )
}

function Alertmanagers() {
  const { data, error, now } = usePolled(EVERY_MS, alertmanagers)
  if (error) return <ErrorBox error={error} onRetry={now} />
  if (!data) return <p aria-busy="true">Loading Alertmanagers…</p>
  // Tenants and coordinators may see none. If a leader has none, the rules come with a warning.
  if (data.active.length === 0) return null
  return (
    <p class="summary muted">
      {plural(data.active.length, 'Alertmanager')} of this node: <code>{data.active.join(', ')}</code>
    </p>
  )
}

function Empty({ title }: { title: string }) {
  return (
    <section class="panel">
      <h2>{title}</h2>
      <p>
        The node evaluates Prometheus' rule files, such as this <code>rules.yml</code>:
      </p>
      <pre>{EXAMPLE}</pre>
      <p>
        Start it with <code>--rules rules.yml --alertmanager URL</code>, or create rules with Grafana or mimirtool.
        See <DocsLink topic="Alerting" />.
      </p>
      <p>
        <Link params={paramsOf('rules', { preview: '', expr: 'up == 0', for: '5m' })}>Preview this rule</Link> on the
        last day's data. Downsampling and relabeling rules are in the{' '}
        <Link params={paramsOf('node')}>Node view</Link>.
      </p>
    </section>
  )
}
