// The last scheduled backup.
import { flags } from '../api/names'
import { parseDuration } from '../query/time'
import { useFetch } from '../ui/fetch'
import { counted, moment, span } from '../ui/units'
import { type Families, sumOf } from './exposition'

/** A backup takes time, so it is overdue only after this many intervals. */
const OVERDUE_INTERVALS = 2

export function Backup({ families, nowMs }: { families: Families; nowMs: number }) {
  const { data: settings } = useFetch('flags', flags)
  if (!settings) return null
  if (!settings['backup.to']) {
    return (
      <p class="muted">
        No backups are scheduled: <code>backup.to</code> is not set.
      </p>
    )
  }

  const everyMs = parseDuration(settings['backup.every'] ?? '') ?? Infinity
  const lastMs = 1000 * (sumOf(families, 'm3ring_backup_last_success_timestamp_seconds') ?? 0)
  const failures = sumOf(families, 'm3ring_backup_failures_total') ?? 0
  return (
    <p class={nowMs - lastMs > OVERDUE_INTERVALS * everyMs ? 'tone-warn' : ''}>
      Last backup to <code>{settings['backup.to']}</code>:{' '}
      {lastMs > 0 ? `${moment(lastMs)} (${span(Math.round((nowMs - lastMs) / 1000))} ago)` : 'none yet'}.
      {failures > 0 && ` ${counted(failures, 'backup has', 'backups have')} failed since the node started.`}
    </p>
  )
}
