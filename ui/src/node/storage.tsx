// Disk, memory, namespaces and pending work.
import type { Namespace, NodeStatus } from '../api/node'
import { Bar } from '../ui/share'
import { type Column, Table } from '../ui/table'
import { bytes, count, moment, percent, span } from '../ui/units'
import { Forecast } from './growth'

/** Usage above these fractions of a limit is shown as a warning and as an error. */
const WARN_SHARE = 0.8
const BAD_SHARE = 0.95

interface StatusProps {
  status: NodeStatus
}

function toneOf(part: number, whole: number): 'good' | 'warn' | 'bad' {
  const share = whole > 0 ? part / whole : 0
  if (share >= BAD_SHARE) return 'bad'
  return share >= WARN_SHARE ? 'warn' : 'good'
}

export function Disk({ status }: StatusProps) {
  const { disk, waiting } = status
  const { total, free, data, commitLog, dir } = disk
  return (
    <section class="panel">
      <h2>Disk</h2>
      {total !== undefined && free !== undefined && (
        <>
          <Bar part={total - free} whole={total} tone={toneOf(total - free, total)} />
          <p>
            <b>{bytes(free)}</b> free of {bytes(total)}
          </p>
          <Forecast status={status} free={free} />
        </>
      )}
      <p>
        <b>{bytes(data + (commitLog ?? 0))}</b> on disk: {bytes(data)} in block files
        {commitLog === undefined ? ', not counting the commit log' : `, ${bytes(commitLog)} in the commit log`}
      </p>
      {commitLog !== undefined && (
        <p class="muted">
          The commit log’s files are preallocated. They hold {bytes(waiting.flushBytes)} of unflushed data.
        </p>
      )}
      <p class="mono muted">{dir}</p>
    </section>
  )
}

export function Memory({ status: { memory } }: StatusProps) {
  const { limit, resident, promised } = memory
  return (
    <section class="panel">
      <h2>Memory</h2>
      <Bar part={resident + promised} whole={limit} tone={toneOf(resident + promised, limit)} />
      <p>
        <b>{bytes(resident)}</b> in use{limit > 0 && `, ${percent(resident, limit)} of the limit of ${bytes(limit)}`}
      </p>
      <p class="muted">{bytes(promised)} reserved for requests in flight</p>
    </section>
  )
}

export function Pending({ status: { waiting, now } }: StatusProps) {
  return (
    <section class="panel">
      <h2>Pending work</h2>
      <dl class="pairs">
        <dt>Unflushed commit log</dt>
        <dd>{bytes(waiting.flushBytes)}</dd>
        <dt>Downsampling windows</dt>
        <dd>
          {count(waiting.windows)}
          {waiting.windows > 0 && `, ${span(waiting.windowsBehindSeconds)} behind`}
        </dd>
        {waiting.deleted.map(({ what, bytes: size, freedAt }) => (
          <>
            <dt>Deletion of {what}</dt>
            <dd>
              {bytes(size)}
              {freedAt !== null && `, recoverable until ${moment(freedAt)} (${span((freedAt - now) / 1000)})`}
            </dd>
          </>
        ))}
      </dl>
      {waiting.deleted.length > 0 && (
        <p class="muted">
          To recover the data, raise the retention or create a namespace with the same name.
        </p>
      )}
    </section>
  )
}

export function Namespaces({ status: { namespaces, now } }: StatusProps) {
  const whole = namespaces.reduce((sum, { bytes: size }) => sum + size, 0)
  const columns: Column<Namespace>[] = [
    { name: 'name', title: 'Namespace', by: ({ name }) => name, cell: ({ name }) => <b>{name}</b> },
    { name: 'series', title: 'Series', numeric: true, by: ({ series }) => series, cell: ({ series }) => count(series) },
    {
      name: 'bytes',
      title: 'Block files',
      hint: 'Samples are in the commit log, which all namespaces share, until they are flushed',
      numeric: true,
      by: (row) => row.bytes,
      cell: (row) => {
        if (row.bytes === 0 && row.series > 0) return 'not flushed yet'
        return `${bytes(row.bytes)}${namespaces.length > 1 && whole > 0 ? ` (${percent(row.bytes, whole)})` : ''}`
      },
    },
    {
      name: 'resolution',
      title: 'Resolution',
      hint: 'The interval between downsampled values; raw keeps every sample',
      cell: ({ resolution, aggregated }) => {
        if (resolution === null) return '–'
        return aggregated ? span(resolution) : 'raw'
      },
    },
    {
      name: 'retention',
      title: 'Retention',
      by: ({ retention }) => retention ?? Infinity,
      cell: ({ retention, blockSize }) => {
        if (retention !== null) return span(retention)
        return blockSize === null ? '–' : 'unlimited'
      },
    },
    { name: 'block', title: 'Block size', cell: ({ blockSize }) => span(blockSize) },
    {
      name: 'oldest',
      title: 'Oldest sample',
      by: ({ oldestSample }) => oldestSample ?? Infinity,
      cell: ({ oldestSample }) =>
        oldestSample === null ? '–' : `${moment(oldestSample)} (${span((now - oldestSample) / 1000)} ago)`,
    },
  ]
  return (
    <section class="panel">
      <Table caption="Namespaces" columns={columns} rows={namespaces} keyOf={({ name }) => name} />
    </section>
  )
}
