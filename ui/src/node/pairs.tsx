// The HA pairs with their elected replicas, if HA pairs are enabled.
import { haStatus, type Pair } from '../api/ha'
import { DocsLink } from '../docs/link'
import { ErrorBox, Notice } from '../ui/notice'
import { type Column, Table } from '../ui/table'
import { counted, moment, span } from '../ui/units'
import { isRejected, usePolled } from './polled'

const EVERY_MS = 5000

function selectorOf({ labels }: Pair): string {
  const all = Object.entries(labels).map(([name, value]) => `${name}=${JSON.stringify(value)}`)
  return `{${all.join(', ')}}`
}

const sinceOf = ({ terms }: Pair) => (terms.at(-1)?.from ?? 0) * 1000

function EarlierTerms({ terms }: Pair) {
  const earlier = terms.slice(0, -1).toReversed()
  if (earlier.length === 0) return <>–</>
  return (
    <details>
      <summary class="muted">{counted(earlier.length, 'term')}</summary>
      {earlier.map(({ replica, from, until }) => (
        <p key={from}>
          <span class="muted">
            {moment(from * 1000)} to {moment(until * 1000)}
          </span>{' '}
          {replica}
        </p>
      ))}
    </details>
  )
}

const COLUMNS: Column<Pair>[] = [
  { name: 'Pair', by: selectorOf, cell: (pair) => <code>{selectorOf(pair)}</code> },
  { name: 'Elected', by: ({ elected }) => elected, cell: ({ elected }) => <b>{elected}</b> },
  { name: 'Since', hint: 'In sample time', by: sinceOf, cell: (pair) => moment(sinceOf(pair)) },
  {
    name: 'Renewed',
    hint: 'About twice in a failover timeout, while the replica writes',
    by: ({ renewedAt }) => renewedAt,
    cell: ({ renewedAt }) => moment(renewedAt * 1000),
  },
  { name: 'Earlier', cell: (pair) => <EarlierTerms {...pair} /> },
]

export function Pairs() {
  const { data, error } = usePolled(EVERY_MS, haStatus)
  if (!data?.enabled || isRejected(error)) return null
  const { clusterLabels, replicaLabels, deduplicatedSamples, unpairedSamples } = data
  return (
    <section class="panel" aria-label="HA pairs">
      <h2>HA pairs</h2>
      <ErrorBox error={error} />
      {!data.storeAvailable && (
        <Notice tone="warn">This node cannot record elections. If no other node can, the last ones hold.</Notice>
      )}
      <Table
        caption="HA pairs"
        columns={COLUMNS}
        rows={data.pairs}
        keyOf={selectorOf}
        empty={`No series has had both ${clusterLabels.join(' or ')} and ${replicaLabels.join(' or ')}.`}
      />
      <p class="muted">
        Failover after at most {span(data.failoverTimeoutSeconds)} of silence. Since its start this node has dropped{' '}
        {counted(deduplicatedSamples, 'duplicate sample')}, and received {counted(unpairedSamples, 'sample')} of no
        pair. See <DocsLink topic="HA pairs" />.
      </p>
    </section>
  )
}
