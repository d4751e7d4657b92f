// The disk forecast, with the figures that it rests on.
import { blocks, type NodeStatus } from '../api/node'
import { parseDuration } from '../query/time'
import { RAW } from '../scope/scope'
import { useFetch } from '../ui/fetch'
import { bytes, span } from '../ui/units'
import { type Growing, outlook, recentRate, secondsToFull } from './forecast'

const DAY_S = 86_400
/** Forecasts below these durations are shown as an error and as a warning. */
const FULL_BAD_S = 2 * DAY_S
const FULL_WARN_S = 30 * DAY_S
/** Longer forecasts are not shown as a number. */
const FORECAST_S_MAX = 100 * 365 * DAY_S
/** The list of blocks is long, and changes slowly. */
const EVERY_MS = 300_000

function measure({ namespaces, retentionRules = [], now, uptimeSeconds }: NodeStatus, signal: AbortSignal): Promise<Growing[]> {
  const keeps = retentionRules.map(({ keep }) => (parseDuration(keep) ?? 0) / 1000)
  const started = now - uptimeSeconds * 1000
  const stored = namespaces.filter((namespace) => namespace.bytes > 0 && namespace.oldestSample !== null)
  return Promise.all(
    stored.map(async (namespace) => {
      const { aggregated, oldestSample, resolution, retention } = namespace
      const files = await blocks(aggregated ? `${resolution ?? 0}s:${retention ?? 0}s` : RAW, signal)
      // A rule can keep raw samples for longer than their namespace.
      const longest = aggregated ? retention : Math.max(retention ?? Infinity, ...keeps)
      return { ...namespace, retention: longest, recentRate: recentRate(files, now, oldestSample, started) }
    }),
  )
}

export function Forecast({ status, free }: { status: NodeStatus; free: number }) {
  const { data, error } = useFetch(String(Math.floor(status.now / EVERY_MS)), (signal) => measure(status, signal))
  if (error instanceof Error) return <p class="muted">No forecast: {error.message}</p>
  if (!data) return <p aria-busy="true">Computing the forecast…</p>

  const full = secondsToFull(free, data, status.now)
  if (full === null) return <p class="muted">Forecast available after one hour of flushed data.</p>

  const { rate, moreBytes } = outlook(data, status.now)
  return (
    <p class={toneOf(full)}>
      At the current rate of {bytes(rate * DAY_S)} a day, {outcome(full, moreBytes)}.
    </p>
  )
}

function toneOf(full: number): string {
  if (full < FULL_BAD_S) return 'tone-bad'
  return full < FULL_WARN_S ? 'tone-warn' : 'muted'
}

function outcome(full: number, moreBytes: number): string {
  if (full === Infinity) return `block files need ${bytes(moreBytes)} more before retention stops their growth`
  return full > FORECAST_S_MAX ? 'the disk lasts more than 100 years' : `the disk is full in ${span(full)}`
}
