// The relabeling steps of one target.
import type { Labels } from '../api/query'
import { type DroppedTarget, relabelSteps } from '../api/targets'
import { Pairs } from '../rules/item'
import { useFetch } from '../ui/fetch'
import { ErrorBox } from '../ui/notice'
import { counted, plural } from '../ui/units'
import { type Effect, effectsOf, settingsOf } from './relabeling'

const isEmpty = (labels: Labels) => Object.keys(labels).length === 0

/** `labels` are those of a kept target. They change when a reload changes what the rules do. */
export function Steps({ target }: { target: DroppedTarget & { labels?: Labels } }) {
  const key = JSON.stringify([target.scrapePool, target.discoveredLabels, target.labels])
  const { data: steps, error, busy, retry } = useFetch(key, (signal) => relabelSteps(target, signal))
  if (error) return <ErrorBox error={error} title="No relabeling steps:" onRetry={retry} />
  if (busy || !steps) return <p aria-busy="true">Loading the relabeling steps…</p>
  if (steps.length === 0) {
    return (
      <p class="muted">
        The job has no <code>relabel_configs</code>.
      </p>
    )
  }

  const effects = effectsOf(target.discoveredLabels, steps)
  const skipped = steps.length - effects.length
  return (
    <>
      <p class="muted">Relabeling steps:</p>
      <ol class="steps" aria-label="Relabeling steps">
        {effects.map((effect, at) => (
          <Step key={at} {...effect} />
        ))}
      </ol>
      {skipped > 0 && (
        <p class="muted">
          {counted(skipped, 'later rule')} {plural(skipped, 'is', 'are')} not reached.
        </p>
      )}
    </>
  )
}

function Step({ rule, read, set, removed, drops }: Effect) {
  return (
    <li>
      <code>
        <b>{rule.action}</b> {settingsOf(rule).join(', ')}
      </code>
      <Line verb="reads" labels={read} />
      <Line verb="sets" labels={set} />
      <Line verb="removes" labels={removed} />
      {drops && <div class="tone-bad">drops the target</div>}
      {!drops && isEmpty(set) && isEmpty(removed) && <div class="muted">changes nothing</div>}
    </li>
  )
}

function Line({ verb, labels }: { verb: string; labels: Labels }) {
  if (isEmpty(labels)) return null
  return (
    <div>
      <span class={`muted ${verb}`}>{verb}</span> <Pairs labels={labels} />
    </div>
  )
}
