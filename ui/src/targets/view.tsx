// The Targets view: what is scraped, by which node, and why a scrape fails.
import { useMemo, useState } from 'preact/hooks'
import { clusterStatus } from '../api/cluster'
import { type Targets, targets } from '../api/targets'
import { DocsLink } from '../docs/link'
import { changed, type } from '../explore/params'
import { usePolled } from '../node/polled'
import { useFetch } from '../ui/fetch'
import { ErrorBox, Notice } from '../ui/notice'
import { go, Link, paramsOf } from '../ui/router'
import { hasWords, wordsOf } from '../ui/search'
import { selectedStates, stateTabs } from '../ui/states'
import { More } from '../ui/table'
import { Tabs } from '../ui/tabs'
import { count, counted } from '../ui/units'
import type { ViewProps } from '../views'
import { ActiveItem, DroppedItem } from './item'
import { Jobs } from './jobs'
import { type Job, jobsOf, rowsOf, type State, STATES } from './rows'
import './targets.css'

const EVERY_MS = 10_000
const TARGETS_SHOWN = 100

const EXAMPLE = `scrape_configs:
  - job_name: m3ring
    static_configs:
      - targets: [localhost:7203]`

export function TargetsView({ params }: ViewProps) {
  const { data, error, atMs, now } = usePolled(EVERY_MS, targets)
  const jobs = useMemo(() => (data ? jobsOf(data.data) : []), [data])
  // A standalone node owns every target.
  const cluster = useFetch('cluster', clusterStatus)
  const showsOwners = !cluster.busy && cluster.data !== null
  // A stale list would look healthy while the node is unreachable.
  if (error) return <ErrorBox error={error} onRetry={now} />
  if (!data) return <p aria-busy="true">Loading targets…</p>

  return (
    <div class="rules targets">
      {data.warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      {jobs.length > 0 ? (
        <>
          <Idle jobs={jobs} />
          <Jobs jobs={jobs} />
          <List params={params} all={data.data} jobs={jobs} nowMs={atMs} showsOwners={showsOwners} />
        </>
      ) : (
        <Empty />
      )}
    </div>
  )
}

function Idle({ jobs }: { jobs: readonly Job[] }) {
  const idle = jobs.filter(({ up, down, unknown }) => up + down + unknown === 0)
  if (idle.length === 0) return null
  const withCause = ({ name, dropped }: Job) => (dropped > 0 ? `${name} (relabeling drops ${count(dropped)})` : name)
  return (
    <Notice tone="warn">
      Jobs without targets: {idle.map(withCause).join(', ')}. The <Link params={paramsOf('node')}>Node view</Link> shows
      discoveries that fail and targets that are invalid.
    </Notice>
  )
}

interface ListProps extends ViewProps {
  all: Targets
  jobs: readonly Job[]
  nowMs: number
  showsOwners: boolean
}

function List({ params, all, jobs, nowMs, showsOwners }: ListProps) {
  const search = params.get('search') ?? ''
  const job = params.get('job') ?? ''
  const states = selectedStates(params, STATES)
  const open = params.get('target')
  const [shown, setShown] = useState(TARGETS_SHOWN)

  const rows = useMemo(() => rowsOf(all), [all])
  const isInJob = (name: string) => job === '' || name === job
  const words = wordsOf(search)
  const found = rows.filter(({ target, text }) => isInJob(target.scrapePool) && hasWords(text, words))
  const inStates = (some: readonly State[]) => found.filter((row) => some.includes(row.state))
  const active = found.filter((row) => row.state !== 'dropped')
  const listed = states.length > 0 ? inStates(states) : active
  const tabs = stateTabs(STATES, states, (some) => inStates(some).length)
  const dropped = jobs.filter(({ name }) => isInJob(name)).reduce((sum, one) => sum + one.dropped, 0)
  const kept = all.droppedTargets.filter(({ scrapePool }) => isInJob(scrapePool)).length
  const toggling = (key: string) => ({
    open: key === open,
    onToggle: () => go(changed(params, { target: key === open ? '' : key })),
  })

  return (
    <section class="panel">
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
          {jobs.map(({ name }) => (
            <option key={name} value={name}>
              {name}
            </option>
          ))}
          {/* An old link can name a job that is gone. */}
          {!jobs.some(({ name }) => isInJob(name)) && <option value={job}>{job} (no such job)</option>}
        </select>
      </div>
      <Tabs
        label="Targets by state"
        tabs={[{ name: '', title: counted(active.length, 'target') }, ...tabs]}
        selected={states.join()}
        onSelect={(name) => go(changed(params, { state: name }))}
      />
      {states.includes('dropped') && kept < dropped && (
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
              <DroppedItem key={row.key} target={row.target} {...toggling(row.key)} />
            ) : (
              <ActiveItem key={row.key} target={row.target} nowMs={nowMs} showsOwner={showsOwners} {...toggling(row.key)} />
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
