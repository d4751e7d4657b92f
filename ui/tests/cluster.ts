// The Cluster view, on real nodes and an etcd.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ClusterStatus, Move } from '../src/api/cluster.ts'
import { fits, hasText, showsAllColumns } from './asserts.ts'
import type { Session } from './browser.ts'
import type { Check } from './main.ts'
import { end, freePort, type Node, start } from './server.ts'

const AGGREGATED = {
  name: 'aggregated',
  options: {
    retentionOptions: {
      retentionPeriodDuration: '72h',
      blockSizeDuration: '2h',
      bufferPastDuration: '10m',
      bufferFutureDuration: '2m',
    },
    aggregationOptions: {
      aggregations: [{ aggregated: true, attributes: { resolutionDuration: '10s', downsampleOptions: { all: true } } }],
    },
  },
}

const MOVE: Move = {
  instance: 'd',
  sources: ['m3ring-zone-a-0', 'm3ring-zone-a-1', 'm3ring-zone-a-2'],
  shards: 204,
  frozenShards: 0,
  phase: 'files',
  bytesCopied: 1 << 20,
  bytesLeft: 3 << 20,
  bytesPerSecond: 2048,
  secondsLeft: 60,
  problem: null,
}

/** The names and sizes of a cluster in Kubernetes, and phases that a small move passes too quickly. */
const LARGE: ClusterStatus = {
  id: '1',
  seenBy: 'm3ring-zone-a-0',
  replicationFactor: 3,
  etcd: { reachable: true },
  shards: { all: 1023, majority: 0, minority: 0, none: 0 },
  nodes: MOVE.sources.map((id) => ({
    id,
    address: `${id}.m3ring-headless.monitoring.svc.cluster.local:9000`,
    isolationGroup: 'eu-central-1a',
    nodeRole: 'storage',
    shardSet: null,
    state: 'up',
    shards: { available: 819, initializing: 0, leaving: 204 },
    clockOffsetSeconds: 0.012,
    report: {
      version: '0.2.0',
      uptimeSeconds: 30_000,
      series: 12_345_678,
      diskBytes: 5e11,
      diskFreeBytes: 2e12,
      etcdStaleSeconds: null,
      behindSeconds: {},
      repair: { sweeps: 10, differingBlocks: 0, samples: 0 },
    },
  })),
  moves: [
    MOVE,
    { ...MOVE, instance: 'e', problem: 'it needs node b, which is down' },
    { ...MOVE, instance: 'f', phase: 'waiting', bytesLeft: 0 },
  ],
  downsampling: { side: 'storage', leader: null, resolutions: [], shardSets: [] },
  problems: [],
}

async function startEtcd(): Promise<Node> {
  const directory = await mkdtemp(join(tmpdir(), 'm3ring-etcd-'))
  const [url, peers] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`]
  const flags = [
    `--data-dir=${directory}`,
    `--listen-client-urls=${url}`,
    `--advertise-client-urls=${url}`,
    `--listen-peer-urls=${peers}`,
    `--initial-advertise-peer-urls=${peers}`,
    `--initial-cluster=default=${peers}`,
  ]
  const child = spawn('etcd', flags, { stdio: 'ignore' })
  await once(child, 'spawn')
  return { url, stop: () => end(child).then(() => rm(directory, { recursive: true, force: true })) }
}

interface Member extends Node {
  port: number
}

interface Three {
  a: Member
  b: Member
  c: Member
  etcd: Node
  /** Starts a node that is not in the placement. */
  add: (id: string) => Promise<Member>
}

async function post(node: Node, path: string, body: object): Promise<void> {
  const response = await fetch(`${node.url}/api/v1/${path}`, { method: 'POST', body: JSON.stringify(body) })
  assert(response.ok, await response.text())
}

/** The UI is the one under test; its requests for the status and the targets go to `node`. */
async function showStatusOf({ page }: Session, node: Node): Promise<void> {
  await page.route(/\/api\/v1\/(status\/|targets)/, async (route) => {
    const { pathname, search } = new URL(route.request().url())
    await route.fulfill({ response: await route.fetch({ url: node.url + pathname + search }) })
  })
}

/** Runs `check` on a cluster of the nodes a, b and c, each with every shard and with `settings`. */
async function withThree(binary: string, check: (three: Three) => Promise<void>, settings = {}): Promise<void> {
  const etcd = await startEtcd()
  const nodes: Node[] = []
  const hosts: object[] = []
  const add = async (id: string) => {
    const port = await freePort()
    const discovery = { type: 'm3db_cluster', m3dbCluster: { endpoints: [etcd.url] } }
    const db = { hostID: { value: id }, listenAddress: `127.0.0.1:${port}`, discovery }
    const node = await start(binary, JSON.stringify({ db, coordinator: {}, ...settings }, null, 1))
    nodes.push(node)
    hosts.push({ id, address: '127.0.0.1', port, isolationGroup: id, zone: 'embedded' })
    return { ...node, port }
  }
  try {
    const [a, b, c] = [await add('a'), await add('b'), await add('c')]
    const database = { type: 'cluster', namespaceName: 'default', numShards: '64', replicationFactor: '3', hosts }
    await post(c, 'database/create', database)
    await check({ a, b, c, etcd, add })
  } finally {
    await Promise.all([etcd, ...nodes].map((one) => one.stop()))
  }
}

export const cluster = (binary: string): Check[] => [
  {
    name: 'cluster: a standalone node says so',
    run: async ({ page, open }) => {
      await open('?view=cluster')
      await hasText(page.getByRole('status'), 'This is a standalone node')
    },
  },
  {
    name: 'cluster: remotes and forwarding targets are shown, with their errors',
    run: async (user, { picture }) => {
      const { page, open } = user
      const eu = await start(binary, 'coordinator: {}')
      const remotes = [{ name: 'eu', url: eu.url, errorBehavior: 'warn', owns: { dc: ['eu'] } }]
      const promRemoteWrite = { interval: '1s', targets: [{ name: 'copy', url: `${eu.url}/api/v1/write` }] }
      const coordinator = { rpc: { remotes }, writeForwarding: { promRemoteWrite } }
      let us: Node | undefined
      try {
        us = await start(binary, JSON.stringify({ coordinator }, null, 1))
        const query = `${us.url}/api/v1/query?query=up`
        await showStatusOf(user, us)
        await fetch(query)
        await open('?view=cluster')
        await hasText(page.getByRole('row'), /^eu\s*up.*dc: eu\s*warn/)
        await hasText(page.getByRole('row'), /^copy.*\/api\/v1\/write\s*all/)
        await eu.stop()
        await fetch(query)
        await hasText(page.getByRole('row'), /^eu\s*failing/)
        await hasText(page.getByRole('status'), 'the last request to the remote eu failed')
        await picture(user, 'cluster-sites')
        await page.setViewportSize({ width: 360, height: 780 })
        await fits(page)
        await page.unrouteAll({ behavior: 'wait' })
      } finally {
        await Promise.all([eu.stop(), us?.stop()])
      }
    },
  },
  {
    name: 'cluster: stopped nodes are shown as down, with the effect on the shards',
    run: (user, { picture }) =>
      withThree(binary, async ({ a, b, c }) => {
        const { page, open } = user
        await showStatusOf(user, a)
        const main = page.getByRole('main')
        await open('?view=cluster')
        await hasText(main, /No problems.*64 with all replicas/)
        await hasText(page.getByRole('row'), /^b\s*up\s*all\s*b\s*127.*64 available.*B.*[MGT]iB/)
        await hasText(page.getByRole('row'), /^b.*s \([ac]\)\s*in sync\s*connected/)
        await hasText(main, 'Replication factor 3. etcd is reachable.')
        await post(a, 'services/m3db/namespace', AGGREGATED)
        await hasText(main, /computed by the storage nodes. Leader: [abc]/)
        await hasText(page.getByRole('row'), /^10s/)
        await open('?view=node')
        await hasText(main, 'Node a: m3ring')
        await open('?view=explore&part=unread')
        await hasText(main, 'Only queries to a are counted')
        await open('?view=cluster')
        await c.stop()
        await hasText(page.getByRole('status'), 'node c has been down')
        await hasText(page.getByRole('row'), /^c\s*down.*64 unavailable/)
        await hasText(main, '64 with a majority')
        await picture(user, 'cluster-light')
        await b.stop()
        await hasText(page.getByRole('alert'), '64 shards have no majority')
        await page.setViewportSize({ width: 360, height: 780 })
        await fits(page)
        await picture(user, 'cluster-phone')
        await page.unrouteAll({ behavior: 'wait' })
      }),
  },
  {
    name: 'cluster: a move is shown with its nodes, and with the cause when it is stuck',
    run: (user, { picture }) =>
      withThree(binary, async ({ a, b, c, add }) => {
        const { page, open } = user
        const d = await add('d')
        await showStatusOf(user, a)
        await open('?view=cluster')
        await hasText(page.getByRole('main'), /No problems.*64 with all replicas/)
        const replace = (old: string, id: string, { port }: Member) => {
          const instance = { id, endpoint: `127.0.0.1:${port}`, isolationGroup: 'c', zone: 'embedded', weight: 1 }
          return post(a, 'services/m3db/placement/replace', { leavingInstanceIDs: [old], candidates: [instance] })
        }
        await replace('c', 'd', d)
        await hasText(page.getByRole('row'), /^d\s*up.*64 available/)
        // Without b the next move cannot finish, so it stays on the page.
        await b.stop()
        await replace('d', 'c', c)
        await hasText(page.getByRole('row'), /^c\s*d\s*stuck.*64[^%/]*$/)
        await hasText(page.getByRole('status'), 'it needs node b, which is down')
        await hasText(page.getByRole('row'), /^d\s*up.*64 leaving/)
        await hasText(page.getByRole('row'), /^c\s*up.*64 initializing/)
        await picture(user, 'cluster-move')
        await post(a, 'services/m3db/placement/cancel', {})
        await page.getByRole('heading', { name: 'Shard moves' }).waitFor({ state: 'detached' })
        await page.unrouteAll({ behavior: 'wait' })
      }),
  },
  {
    name: 'cluster: a target is shown with its owner',
    run: (user, { node }) => {
      const { page, open } = user
      const job = { job_name: 'shared', scrape_interval: '1s', static_configs: [{ targets: [new URL(node).host] }] }
      const check = async ({ a }: Three) => {
        await showStatusOf(user, a)
        await open('?view=targets')
        await hasText(page.getByRole('list', { name: 'Targets' }), /\/metricsowner [abc]/)
        await page.unrouteAll({ behavior: 'wait' })
      }
      return withThree(binary, check, { scrape_configs: [job] })
    },
  },
  {
    name: 'cluster: an outage of etcd is shown',
    run: (user) =>
      withThree(binary, async ({ a, etcd }) => {
        const { page, open } = user
        await showStatusOf(user, a)
        await open('?view=cluster')
        await hasText(page.getByRole('main'), 'etcd is reachable. No problems')
        await etcd.stop()
        await hasText(page.getByRole('main'), 'etcd is unreachable')
        await hasText(page.getByRole('row'), /^b.*disconnected for/)
        await page.unrouteAll({ behavior: 'wait' })
      }),
  },
  {
    name: 'cluster: long names fit a laptop, and only a move that copies has a percentage and a rate',
    look: { theme: 'light', width: 1200 },
    run: async (user, { picture }) => {
      const { page, open } = user
      await page.route('**/status/cluster', (route) => route.fulfill({ json: { data: LARGE } }))
      await open('?view=cluster')
      const moves = page.getByRole('region', { name: 'Shard moves' }).getByRole('row')
      await hasText(moves, /^d.*25 %.*2 KiB\/s\s*1 min$/)
      await hasText(moves, /^e.*stuck \(copying files\)204–1 MiB3 MiB––$/)
      await hasText(moves, /^f.*waiting204–1 MiB–––$/)
      await showsAllColumns(page)
      await picture(user, 'cluster-large')
    },
  },
]
