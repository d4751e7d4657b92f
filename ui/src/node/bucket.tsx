// The node's bucket: its state, bytes by namespace and place, missing objects, and claims.
import { bucketStatus, type BucketStatus, type Claim, type MissingObject, type NamespaceBytes } from '../api/bucket'
import { DocsLink } from '../docs/link'
import { CopyButton } from '../ui/copy'
import { ErrorBox, Notice } from '../ui/notice'
import { type Column, Table } from '../ui/table'
import { bytes, count, counted, plural, span } from '../ui/units'
import { forgetCommand, staleFirst, withOwnObjects } from './claims'
import { isRejected, usePolled } from './polled'

const EVERY_MS = 5000
/** The threshold of M3ringBucketBacklog. */
const BACKLOG_WARN_S = 86_400

const STATES = {
  verifying: 'the node has not yet claimed and checked its objects since it started',
  active: 'old periods move to the bucket',
  downloading: 'the node is copying its samples back to its disk',
  downloaded: 'all samples are on this disk again, and none are uploaded',
}

function figure(name: Exclude<keyof NamespaceBytes, 'name'>, title: string, hint: string): Column<NamespaceBytes> {
  const format = name === 'objects' ? count : bytes
  return { name, title, hint, numeric: true, by: (row) => row[name], cell: (row) => format(row[name]) }
}

const NAMESPACES: Column<NamespaceBytes>[] = [
  { name: 'Namespace', by: ({ name }) => name, cell: ({ name }) => <b>{name}</b> },
  figure('localBytes', 'Local blocks', 'Block files that have their samples on this disk'),
  figure('stubBytes', 'Stubs', 'The labels of uploaded blocks, which stay on this disk'),
  figure('bucketBytes', 'In the bucket', 'The objects that this node reads, which its replicas share'),
  figure('objects', 'Objects', 'The number of objects that this node reads'),
]

const MISSING: Column<MissingObject>[] = [
  { name: 'Object', cell: ({ key }) => <code>{key}</code> },
  { name: 'Namespace', by: ({ namespace }) => namespace, cell: ({ namespace }) => namespace },
  { name: 'From', by: ({ from }) => from, cell: ({ from }) => from },
  { name: 'To', cell: ({ to }) => to },
]

const CLAIMS: Column<Claim>[] = [
  { name: 'Holder', hint: 'A node, or where a backup is', by: ({ name }) => name, cell: ({ name }) => <b>{name || '–'}</b> },
  { name: 'Kind', by: ({ kind }) => kind, cell: ({ kind }) => kind },
  { name: 'Objects', numeric: true, by: ({ objects }) => objects, cell: ({ objects }) => count(objects) },
  {
    name: 'Age',
    hint: 'A running node renews its claim every hour; a backup does not',
    numeric: true,
    by: ({ ageSeconds }) => ageSeconds,
    cell: ({ ageSeconds, stale }) => (stale ? <span class="tone-warn">stale, {span(ageSeconds)}</span> : span(ageSeconds)),
  },
  { name: 'Claim', cell: ({ key, stale }) => (stale ? <Command text={forgetCommand(key)} /> : <code>{key}</code>) },
]

function Command({ text }: { text: string }) {
  return (
    <span class="row confirm">
      <code>{text}</code>
      <CopyButton text={text} title="Copy the command" />
    </span>
  )
}

export function Bucket() {
  const { data, error } = usePolled(EVERY_MS, bucketStatus)
  if (isRejected(error) || (!data && !error)) return null
  return (
    <section class="panel bucket" aria-label="Object storage">
      <h2>Object storage</h2>
      <ErrorBox error={error} />
      {data && <Status {...data} />}
    </section>
  )
}

function Status(status: BucketStatus) {
  const { state, url, store, directory, problems, backlogSeconds, cacheBytes, cacheLimitBytes, namespaces } = status
  if (state === 'disabled') {
    return (
      <p class="muted">
        This node has no bucket. With <code>--bucket s3://BUCKET/PREFIX</code>, a node that stores samples moves old blocks
        to object storage, as one copy for all replicas. See <DocsLink topic="Object storage" />.
      </p>
    )
  }
  return (
    <>
      {problems.map((problem) => (
        <Notice key={problem} tone="warn">
          {problem}
        </Notice>
      ))}
      <dl class="pairs">
        <dt>State</dt>
        <dd>
          <b>{state}</b>: {STATES[state]}
        </dd>
        <dt>Bucket</dt>
        <dd class="mono">{url}</dd>
        <dt>Folder of new objects</dt>
        <dd class="mono">{store || '–'}</dd>
        <dt>Data directory id</dt>
        <dd class="mono">{directory || '–'}</dd>
        <dt>Upload backlog</dt>
        <dd class={backlogSeconds > BACKLOG_WARN_S ? 'tone-warn' : ''}>
          {backlogSeconds > 0 ? `${span(backlogSeconds)} behind` : 'none'}
        </dd>
        <dt>Cache</dt>
        <dd>
          {bytes(cacheBytes)} of {bytes(cacheLimitBytes)}
        </dd>
      </dl>
      <Table caption="Bytes by place" columns={NAMESPACES} rows={namespaces} keyOf={({ name }) => name} empty="No block files yet." />
      <Missing {...status} />
      <Claims {...status} />
    </>
  )
}

function Missing({ missingObjects: missing }: BucketStatus) {
  if (missing.length === 0) return null
  return (
    <>
      <h3>Missing objects</h3>
      <Notice tone="bad">
        {counted(missing.length, 'object is', 'objects are')} missing or corrupt, so queries of{' '}
        {plural(missing.length, 'its period', 'their periods')} are incomplete. See <DocsLink topic="Outages and missing objects" />.
      </Notice>
      <Table caption="Missing objects" columns={MISSING} rows={missing} keyOf={({ key }) => key} />
    </>
  )
}

function Claims(status: BucketStatus) {
  const { collectedSecondsAgo } = status
  const claims = withOwnObjects(status)
  const stale = claims.filter((claim) => claim.stale).length
  return (
    <>
      <h3>Claims</h3>
      {stale > 0 && (
        <Notice tone="warn">
          {counted(stale, 'claim is', 'claims are')} no longer renewed. Forget a claim only if its data directory is gone for
          good and other nodes have its samples: objects that no other claim names are then deleted. To get its samples back
          instead, see <DocsLink topic="Recovering from the bucket" />.
        </Notice>
      )}
      {claims.length > 0 && <Table caption="Claims" columns={CLAIMS} rows={staleFirst(claims)} keyOf={({ key }) => key} />}
      <p class="muted">
        {collectedSecondsAgo === null
          ? 'Claims are listed after this node’s first garbage collection.'
          : `As of the last garbage collection, ${span(collectedSecondsAgo)} ago, except for this node’s number of objects.`}{' '}
        See <DocsLink topic="Claims and garbage collection" />.
      </p>
    </>
  )
}
