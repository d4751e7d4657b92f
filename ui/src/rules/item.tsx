// One rule in the list, with its error and alerts. It expands to show its definition.
import { Fragment } from 'preact'
import { useState } from 'preact/hooks'
import { number } from '../api/columns'
import type { Labels } from '../api/query'
import type { Alert } from '../api/rules'
import { paramsOfQuery } from '../query/link'
import { full, matcherText, seriesText } from '../query/text'
import { formatDuration } from '../query/time'
import { copyOnClick } from '../ui/copy'
import { Link } from '../ui/router'
import { More } from '../ui/table'
import { count, moment, span } from '../ui/units'
import { WebLink } from '../ui/weblink'
import { paramsOfPreview } from './draft'
import type { Entry, State } from './entries'

const ALERTS_SHOWN = 5

const duration = (seconds = 0) => formatDuration(seconds * 1000)

export function Badge({ state }: { state: State }) {
  return <span class={`tag ${state}`}>{state}</span>
}

/** Labels as tags. A click on a tag copies its matcher. */
export function Pairs({ labels = {} }: { labels: Labels | undefined }) {
  return Object.entries(labels).map(([name, value]) => (
    <code key={name} {...copyOnClick(matcherText(name, value))} class="tag copies">
      {name}={value}
    </code>
  ))
}

function Fields({ fields }: { fields: Labels }) {
  return (
    <dl>
      {Object.entries(fields).map(([name, value]) => (
        <Fragment key={name}>
          <dt class="muted">{name}</dt>
          <dd>
            <WebLink url={value} otherwise={value}>
              {value}
            </WebLink>
          </dd>
        </Fragment>
      ))}
    </dl>
  )
}

interface ItemProps {
  entry: Entry
  nowMs: number
  open: boolean
  onToggle: () => void
}

export function Item({ entry, nowMs, open, onToggle }: ItemProps) {
  const { group, rule, states, alerts } = entry
  const evaluatedMs = Date.parse(rule.lastEvaluation)
  return (
    <li>
      <div class="rule">
        <span>
          {states.map((state) => (
            <Badge key={state} state={state} />
          ))}
        </span>
        <button type="button" class="quiet mono" aria-expanded={open} onClick={onToggle}>
          {rule.name}
        </button>
        <span class="muted group" title={group.file}>
          group {group.name}
          {group.leader !== undefined && `, leader ${group.leader}`} {group.tenant && <Pairs labels={group.tenant} />}
          {group.evaluationTime > group.interval && <span class="tone-warn">is slower than its interval</span>}
        </span>
        <span class="muted" title="The last evaluation">
          {evaluatedMs > 0
            ? `${span(Math.round((nowMs - evaluatedMs) / 1000))} ago, took ${span(rule.evaluationTime)}`
            : 'no known evaluation'}
        </span>
        <span class="row">
          {rule.type === 'alerting' && <Link params={paramsOfPreview(group, rule)}>Preview</Link>}
          <Link params={paramsOfQuery(rule.query)}>Graph</Link>
        </span>
      </div>
      {/* Not a `Notice`, which a screen reader would announce for every rule. */}
      {rule.lastError && <p class="notice bad">{rule.lastError}</p>}
      {open && <Definition entry={entry} />}
      {alerts.length > 0 && <Alerts alerts={alerts} />}
    </li>
  )
}

function Definition({ entry: { group, rule } }: { entry: Entry }) {
  const fields = {
    type: rule.type,
    health: rule.health,
    ...(rule.type === 'alerting' && { for: duration(rule.duration), keep_firing_for: duration(rule.keepFiringFor) }),
    file: group.file,
    interval: duration(group.interval),
    ...(group.evaluationTime > 0 && { 'group duration': span(group.evaluationTime) }),
    ...(group.limit > 0 && { limit: count(group.limit) }),
  }
  return (
    <div class="detail">
      <p class="mono">{rule.query}</p>
      <Pairs labels={rule.labels} />
      <Fields fields={rule.annotations ?? {}} />
      <Fields fields={fields} />
    </div>
  )
}

function Alerts({ alerts }: { alerts: readonly Alert[] }) {
  const [shown, setShown] = useState(ALERTS_SHOWN)
  return (
    <div class="alerts">
      {alerts.slice(0, shown).map(({ labels, annotations, state, activeAt, keepFiringSince, value }) => (
        <div key={seriesText(labels)}>
          <Badge state={state} />
          <Pairs labels={Object.fromEntries(Object.entries(labels).filter(([name]) => name !== 'alertname'))} />{' '}
          <span class="muted">
            value {full(number(value))}, active since {moment(Date.parse(activeAt))}
            {keepFiringSince && `, kept firing since ${moment(Date.parse(keepFiringSince))}`}
          </span>
          <Fields fields={annotations} />
        </div>
      ))}
      <More shown={shown} total={alerts.length} noun="alerts" onShow={setShown} />
    </div>
  )
}
