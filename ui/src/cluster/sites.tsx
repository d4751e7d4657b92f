// The remotes that queries fan out to, and the targets that samples are forwarded to.
import { type LastError, type Remote, sitesStatus, type Target } from '../api/sites'
import { usePolled } from '../node/polled'
import { ErrorBox, Notice } from '../ui/notice'
import { type Column, Table } from '../ui/table'
import { bytes, count, moment, span } from '../ui/units'

const EVERY_MS = 5000

const TONES = { up: 'tone-good', failing: 'tone-bad', unused: 'muted' }

function ownsOf({ owns }: Remote): string {
  const labels = Object.entries(owns ?? {}).map(([label, values]) => `${label}: ${values.join(', ')}`)
  return labels.join('; ') || '–'
}

function errorOf({ lastError, lastErrorAt }: LastError) {
  if (lastError === null) return '–'
  return (
    <span class="last-error">
      <span class="muted">{moment(lastErrorAt && lastErrorAt * 1000)}</span> {lastError}
    </span>
  )
}

const REMOTES: Column<Remote>[] = [
  { name: 'Remote', cell: ({ name }) => <b>{name}</b> },
  { name: 'State', hint: 'Of the last request', cell: ({ state }) => <span class={TONES[state]}>{state}</span> },
  { name: 'URL', cell: ({ url }) => <code>{url}</code> },
  { name: 'Owns', cell: ownsOf },
  { name: 'On error', cell: ({ errorBehavior }) => errorBehavior },
  { name: 'Requests', hint: 'Since the start', numeric: true, cell: ({ requests }) => count(requests) },
  { name: 'Failures', numeric: true, cell: ({ failures }) => count(failures) },
  { name: 'Received', numeric: true, cell: ({ receivedBytes }) => bytes(receivedBytes) },
  { name: 'Last error', cell: errorOf },
]

const TARGETS: Column<Target>[] = [
  { name: 'Target', cell: ({ name }) => <b>{name}</b> },
  { name: 'URL', cell: ({ url }) => <code>{url}</code> },
  { name: 'Series', cell: ({ selector }) => (selector === null ? 'all' : <code>{selector}</code>) },
  { name: 'Lag', hint: 'Older samples have been sent', numeric: true, cell: ({ lagSeconds }) => span(lagSeconds) },
  { name: 'Samples', hint: 'Since the start', numeric: true, cell: ({ samples }) => count(samples) },
  { name: 'Rejected', hint: 'Samples that are not sent again', numeric: true, cell: (one) => count(one.rejectedSamples) },
  { name: 'Retries', numeric: true, cell: ({ retries }) => count(retries) },
  { name: 'Last error', cell: errorOf },
]

export function Sites() {
  const { data, error } = usePolled(EVERY_MS, sitesStatus)
  if (error) return <ErrorBox error={error} />
  if (!data || data.remotes.length + data.targets.length === 0) return null
  const { remotes, targets, problems } = data
  return (
    <section class="panel">
      <h2>Data centers</h2>
      {problems.length > 0 && (
        <Notice tone="warn">
          <ul>
            {problems.map((problem, at) => (
              <li key={at}>{problem}</li>
            ))}
          </ul>
        </Notice>
      )}
      {remotes.length > 0 && <Table caption="Remotes" columns={REMOTES} rows={remotes} keyOf={({ name }) => name} />}
      {targets.length > 0 && (
        <Table caption="Forwarding targets" columns={TARGETS} rows={targets} keyOf={({ name }) => name} />
      )}
    </section>
  )
}
