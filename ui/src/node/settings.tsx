// What the node runs with: the Configuration, Flags and Alertmanagers tabs.
import { useMemo } from 'preact/hooks'
import { flags } from '../api/names'
import { configuration } from '../api/node'
import { alertmanagers } from '../api/rules'
import { DocsLink } from '../docs/link'
import { changed, type } from '../explore/params'
import { CopyButton } from '../ui/copy'
import { useFetch } from '../ui/fetch'
import { ErrorBox } from '../ui/notice'
import { go } from '../ui/router'
import { hasWords, wordsOf } from '../ui/search'
import { type Column, Table } from '../ui/table'
import type { ViewProps } from '../views'
import { usePolled } from './polled'
import { readable } from './yaml'

/** A reload changes the jobs, and a discovery the Alertmanagers. */
const EVERY_MS = 10_000

export function Configuration({ params }: ViewProps) {
  const { data, error, now } = usePolled(EVERY_MS, configuration)
  const hasComments = params.get('comments') === '1'
  const text = useMemo(() => readable(data ?? '', hasComments), [data, hasComments])
  if (error) return <ErrorBox error={error} onRetry={now} />
  if (data === undefined) return <p aria-busy="true">Loading the configuration…</p>
  return (
    <section class="panel">
      <div class="row">
        <p class="muted">
          As this node has loaded it, without secrets. See <DocsLink topic="Configuration" />.
        </p>
        <label>
          <input
            type="checkbox"
            checked={hasComments}
            onChange={() => go(changed(params, { comments: hasComments ? '' : '1' }), { replace: true })}
          />{' '}
          Explain each setting
        </label>
        <CopyButton text={text} title="Copy the configuration" label="Copy" />
      </div>
      <pre role="region" aria-label="Configuration" tabIndex={0}>
        {text}
      </pre>
    </section>
  )
}

type Flag = [name: string, value: string]

const FLAG_COLUMNS: readonly Column<Flag>[] = [
  { name: 'Flag', by: ([name]) => name, cell: ([name]) => <div class="mono">--{name}</div> },
  { name: 'Value', by: ([, value]) => value, cell: ([, value]) => value },
]

export function Flags({ params }: ViewProps) {
  const { data, error, retry } = useFetch('flags', flags)
  if (error) return <ErrorBox error={error} onRetry={retry} />
  if (!data) return <p aria-busy="true">Loading flags…</p>

  const search = params.get('search') ?? ''
  const words = wordsOf(search)
  return (
    <section class="panel settings">
      <div class="row">
        <input
          type="search"
          class="grow"
          placeholder="Search names and values…"
          aria-label="Search flags"
          value={search}
          onInput={(event) => type(params, 'search', event)}
        />
      </div>
      <p class="muted">
        The list also has every setting under its key in the configuration file. <code>m3ring --help</code> shows which
        names work on the command line.
      </p>
      <Table
        caption="Flags"
        columns={FLAG_COLUMNS}
        rows={Object.entries(data).filter(([name, value]) => hasWords(`--${name}=${value}`, words))}
        keyOf={([name]) => name}
        sorted={{ column: 'Flag', down: false }}
        rowsShown={Infinity}
        empty="No flag matches the search."
      />
    </section>
  )
}

interface Alertmanager {
  url: string
  state: string
}

const ALERTMANAGER_COLUMNS: readonly Column<Alertmanager>[] = [
  { name: 'URL', cell: ({ url }) => <div class="mono">{url}</div> },
  { name: 'State', cell: ({ state }) => state },
]

export function Alertmanagers() {
  const { data, error, now } = usePolled(EVERY_MS, alertmanagers)
  if (error) return <ErrorBox error={error} onRetry={now} />
  if (!data) return <p aria-busy="true">Loading Alertmanagers…</p>

  const rows = [
    ...data.active.map((url) => ({ url, state: 'active' })),
    ...data.dropped.map((url) => ({ url, state: 'dropped by relabeling' })),
  ]
  return (
    <section class="panel settings">
      <p class="muted">
        This node sends the alerts of its rules to each active Alertmanager. See <DocsLink topic="Alerting" />.
      </p>
      <Table
        caption="Alertmanagers"
        columns={ALERTMANAGER_COLUMNS}
        rows={rows}
        // Two discoveries can find the same URL.
        keyOf={(row) => rows.indexOf(row)}
        empty="No Alertmanager is configured or discovered."
      />
    </section>
  )
}
