// The Node view: storage, pending work, traffic, errors, the bucket, queries, rules for the data, and settings.
import { useCallback, useMemo, useState } from 'preact/hooks'
import { nodeMetrics, type NodeStatus, nodeStatus } from '../api/node'
import { ErrorBox, Notice } from '../ui/notice'
import { go, paramsOf } from '../ui/router'
import { Tabs } from '../ui/tabs'
import { count, plural, span } from '../ui/units'
import type { ViewProps } from '../views'
import { Backup } from './backup'
import { Bucket } from './bucket'
import { Errors, Rejections } from './errors'
import { parseExposition } from './exposition'
import { statusOfMetrics } from './fallback'
import { addPoll, type Poll } from './history'
import './node.css'
import { Pairs } from './pairs'
import { isRejected, usePolled } from './polled'
import { Queries } from './queries'
import { Relabeling } from './relabeling'
import { Retention, RetentionRules } from './retention'
import { DownsamplingRules } from './rules'
import { Alertmanagers, Configuration, Flags } from './settings'
import { Disk, Memory, Namespaces, Pending } from './storage'
import { Traffic } from './traffic'

const EVERY_MS = 5000

const TABS = [
  { name: 'status', title: 'Status' },
  { name: 'queries', title: 'Queries' },
  { name: 'bucket', title: 'Object storage' },
  { name: 'retention', title: 'Retention' },
  { name: 'relabeling', title: 'Relabeling' },
  { name: 'downsampling', title: 'Downsampling' },
  { name: 'config', title: 'Configuration' },
  { name: 'flags', title: 'Flags' },
  { name: 'alertmanagers', title: 'Alertmanagers' },
] as const

export function NodeView({ params }: ViewProps) {
  const part = TABS.find(({ name }) => name === params.get('part'))?.name ?? 'status'
  const [history, setHistory] = useState<readonly Poll[]>([])
  const poll = useCallback(async (signal: AbortSignal) => {
    const families = parseExposition(await nodeMetrics(signal))
    setHistory((last) => addPoll(last, { atMs: Date.now(), families }))
    return families
  }, [])
  const metrics = usePolled(EVERY_MS, poll)
  const polled = usePolled(EVERY_MS, nodeStatus)
  const status = useMemo(
    () => (polled.error && metrics.data ? statusOfMetrics(metrics.data, metrics.atMs) : polled.data),
    [polled.data, polled.error, metrics.data, metrics.atMs],
  )
  const error = isRejected(polled.error) ? metrics.error : (polled.error ?? metrics.error)
  return (
    <div class="node">
      <ErrorBox error={error} />
      {isRejected(polled.error) && metrics.data && (
        <Notice tone="info">
          You lack permission to read the node’s status. Only its metrics are shown, without retentions and error texts.
        </Notice>
      )}
      {status && (
        <>
          <p class="summary">
            Node <b>{status.id ?? location.host}</b>: m3ring <b>{status.version}</b>, up for{' '}
            <b>{span(status.uptimeSeconds)}</b>, <b>{count(status.cores)}</b> {plural(status.cores, 'worker thread')}
          </p>
          {metrics.data && <Backup families={metrics.data} nowMs={status.now} />}
          {status.problems.map((problem) => (
            <Notice key={problem} tone="warn">
              {problem}
            </Notice>
          ))}
        </>
      )}
      <Tabs label="Node" tabs={TABS} selected={part} onSelect={(name) => go(paramsOf('node', { part: name }))} />
      {part === 'status' && <StatusTab status={status} history={history} />}
      {part === 'queries' && <Queries />}
      {part === 'bucket' && <Bucket />}
      {part === 'retention' && polled.data && (
        <>
          <RetentionRules status={polled.data} />
          <Retention />
        </>
      )}
      {part === 'relabeling' && <Relabeling />}
      {part === 'downsampling' && <DownsamplingRules params={params} />}
      {part === 'config' && <Configuration params={params} />}
      {part === 'flags' && <Flags params={params} />}
      {part === 'alertmanagers' && <Alertmanagers />}
    </div>
  )
}

function StatusTab({ status, history }: { status: NodeStatus | undefined; history: readonly Poll[] }) {
  return (
    <>
      {status && (
        <>
          <div class="panels">
            <Disk status={status} />
            <Memory status={status} />
            <Pending status={status} />
          </div>
          <Namespaces status={status} />
        </>
      )}
      <div class="panels">
        <Traffic history={history} />
        <Errors history={history} />
      </div>
      {status && <Rejections refusals={status.refusals} />}
      <Pairs />
    </>
  )
}
