// The downsampling leader, the progress of each resolution, and the shard sets of the aggregators.
import type { DownsamplingStatus, Resolution, ShardSet } from '../api/cluster'
import { type Column, Table } from '../ui/table'
import { moment, span } from '../ui/units'

const SIDES = { storage: 'the storage nodes', tier: 'the aggregators' }

function leaderOf({ leader }: { leader: string | null }) {
  return leader === null ? <span class="tone-bad">none</span> : <b>{leader}</b>
}

function flushedOf({ flushedUntil }: { flushedUntil: number | null }): string {
  return moment(flushedUntil && flushedUntil * 1000)
}

const RESOLUTIONS: Column<Resolution>[] = [
  { name: 'Resolution', cell: ({ resolution }) => <b>{resolution}</b> },
  { name: 'Flushed until', hint: 'The end of the last stored window', cell: flushedOf },
  { name: 'Lag', hint: 'Windows that are due but not computed', numeric: true, cell: (one) => span(one.behindSeconds) },
]

const SHARD_SETS: Column<ShardSet>[] = [
  { name: 'Shard set', by: ({ id }) => id, cell: ({ id }) => <b>{id}</b> },
  { name: 'Members', cell: ({ members }) => members.join(', ') },
  { name: 'Leader', cell: leaderOf },
  { name: 'Flush time in etcd', hint: 'Recorded less often than windows are stored', cell: flushedOf },
]

export function Downsampling({ status }: { status: DownsamplingStatus }) {
  const { side, resolutions, shardSets } = status
  if (resolutions.length + shardSets.length === 0) return null
  return (
    <section class="panel">
      <h2>Downsampling</h2>
      <p>
        Windows are computed by {SIDES[side]}. Leader: {leaderOf(status)}
      </p>
      {resolutions.length > 0 && (
        <Table caption="Resolutions" columns={RESOLUTIONS} rows={resolutions} keyOf={({ resolution }) => resolution} />
      )}
      {shardSets.length > 0 && (
        <Table caption="Shard sets" columns={SHARD_SETS} rows={shardSets} keyOf={({ id }) => id} />
      )}
    </section>
  )
}
