// The Targets view: what is scraped, by which node, and why a scrape fails.
import { useMemo, useState } from 'preact/hooks'
import { type Targets, targets } from '../api/targets'
import { DocsLink } from '../docs/link'
import { changed, type } from '../explore/params'
import { usePolled } from '../node/polled'
import { pairTexts } from '../rules/entries'
import { ErrorBox, Notice } from '../ui/notice'
import { go, Link, paramsOf } from '../ui/router'
import { hasWords, wordsOf } from '../ui/search'
import { More } from '../ui/table'
import { Tabs } from '../ui/tabs'
import { count, counted } from '../ui/units'
import type { ViewProps } from '../views'
import { ActiveItem, DroppedItem } from './item'
import './targets.css'

const EVERY_MS = 10_000
const TARGETS_SHOWN = 100
/** In the order of the list. */
const STATES = ['down', 'unknown', 'up', 'dropped'] as const

const EXAMPLE = `scrape_configs:
  - job_name: m3ring
    static_configs:
      - targets: [localhost:7203]`

export function TargetsView({ params }: ViewProps) {
  const { data, error, atMs, now } = usePolled(EVERY_MS, targets)
  // A stale list would look healthy while the node is unreachable.
  if (error) return <ErrorBox error={error} onRetry={now} />
  if (!data) return <p aria-busy="true">Loading targets…</p>

  const hasJobs = Object.keys(data.data.droppedTargetCounts).length > 0
  return (
    <div class="rules targets">
      {data.warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      {hasJobs ? <List params={params} all={data.data} nowMs={atMs} /> : <Empty />}
    </div>
  )
}

function rowsOf({ activeTargets, droppedTargets }: Targets) {
  const active = activeTargets.map((target) => {
    const key = [target.scrapePool, target.scrapeUrl, ...pairTexts(target.labels)].join(' ')
    return { key, text: `${key} ${target.owner ?? ''} ${target.lastError}`, state: target.health, target }
  })
  const dropped = droppedTargets.map((target, at) => {
    return { key: String(at), text: pairTexts(target.discoveredLabels).join(' '), state: 'dropped' as const, target }
  })
  return [...active, ...dropped].sort((one, other) => STATES.indexOf(one.state) - STATES.indexOf(other.state))
}

function List({ params, all, nowMs }: ViewProps & { all: Targets; nowMs: number }) {
  const search = params.get('search') ?? ''
  const job = params.get('job') ?? ''
  const state = STATES.find((one) => one === params.get('state'))
  const open = params.get('target')
  const [shown, setShown] = useState(TARGETS_SHOWN)

  const rows = useMemo(() => rowsOf(all), [all])
  const jobs = Object.keys(all.droppedTargetCounts)
  const idle = jobs.filter((name) => !all.activeTargets.some(({ scrapePool }) => scrapePool === name))
  const droppedOf = (name: string) => all.droppedTargetCounts[name] ?? 0
  const withCause = (name: string) => (droppedOf(name) > 0 ? `${name} (relabeling drops ${count(droppedOf(name))})` : name)
  const words = wordsOf(search)
  const isInJob = (name: string) => job === '' || name === job
  const found = rows.filter(({ target, text }) => isInJob(target.scrapePool) && hasWords(text, words))
  const active = found.filter((row) => row.state !== 'dropped')
  const listed = state ? found.filter((row) => row.state === state) : active
  const dropped = jobs.filter(isInJob).reduce((sum, name) => sum + droppedOf(name), 0)
  const kept = all.droppedTargets.filter(({ scrapePool }) => isInJob(scrapePool)).length
  const tabs = STATES.flatMap((name) => {
    const inState = found.filter((row) => row.state === name).length
    return inState > 0 || name === state ? [{ name, title: `${count(inState)} ${name}` }] : []
  })

  return (
    <section class="panel">
      {idle.length > 0 && (
        <Notice tone="warn">
          Jobs without targets: {idle.map(withCause).join(', ')}. The <Link params={paramsOf('node')}>Node view</Link> shows
          discoveries that fail and targets that are invalid.
        </Notice>
      )}
      <div class="row">
        <input
          type="search"
          class="grow"
          placeholder="Search URLs, labels, nodes, errors…"
          aria-label="Search targets"
          value={search}
          onInput={(event) => type(params, 'search', event)}
        />
        <select aria-label="Job" value={job} onChange={(event) => type(params, 'job', event)}>
          <option value="">All jobs</option>
          {jobs.map((name) => (
            <option key={name} value={name}>
              {name}
            </option>
          ))}
        </select>
      </div>
      <Tabs
        label="Targets by state"
        tabs={[{ name: '', title: counted(active.length, 'target') }, ...tabs]}
        selected={state ?? ''}
        onSelect={(name) => go(changed(params, { state: name }))}
      />
      {state === 'dropped' && kept < dropped && (
        <Notice tone="info">
          Only {count(kept)} of {count(dropped)} dropped targets are listed and searched, because of{' '}
          <code>keep_dropped_targets</code>.
        </Notice>
      )}
      <ul aria-label="Targets">
        {listed
          .filter(({ key }, at) => at < shown || key === open)
          .map((row) =>
            row.state === 'dropped' ? (
              <DroppedItem key={row.key} target={row.target} />
            ) : (
              <ActiveItem
                key={row.key}
                target={row.target}
                nowMs={nowMs}
                open={row.key === open}
                onToggle={() => go(changed(params, { target: row.key === open ? '' : row.key }))}
              />
            ),
          )}
      </ul>
      {listed.length === 0 && <p class="muted">No target matches the filters.</p>}
      <More shown={shown} total={listed.length} noun="targets" onShow={setShown} />
    </section>
  )
}

function Empty() {
  return (
    <section class="panel">
      <h2>No scrape targets</h2>
      <p>
        The node scrapes the jobs of a <code>prometheus.yml</code>, such as this one:
      </p>
      <pre>{EXAMPLE}</pre>
      <p>
        Start it with <code>-f prometheus.yml</code>. Users who see only some series see no targets. See{' '}
        <DocsLink topic="Scraping" />.
      </p>
    </section>
  )
}
