// The Node view: storage, pending work, traffic, errors, the bucket, queries, downsampling, relabeling and retention.
import { useCallback, useMemo, useState } from 'preact/hooks'
import { nodeMetrics, nodeStatus } from '../api/node'
import { ErrorBox, Notice } from '../ui/notice'
import { count, plural, span } from '../ui/units'
import type { ViewProps } from '../views'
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
import { Retention } from './retention'
import { DownsamplingRules } from './rules'
import { Disk, Memory, Namespaces, Pending } from './storage'
import { Traffic } from './traffic'

const EVERY_MS = 5000

export function NodeView({ params }: ViewProps) {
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
          {status.problems.map((problem) => (
            <Notice key={problem} tone="warn">
              {problem}
            </Notice>
          ))}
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
      <Bucket />
      <Pairs />
      <Queries />
      <Relabeling />
      <DownsamplingRules params={params} />
      {polled.data && <Retention />}
    </div>
  )
}
