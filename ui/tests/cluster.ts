// The Cluster view, on real nodes and an etcd.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fits, hasText } from './asserts'
import type { Session } from './browser'
import type { Check } from './main'
import { end, freePort, type Node, start } from './server'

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
  /** Starts a node that is not in the placement. */
  add: (id: string) => Promise<Member>
}

async function post(node: Node, path: string, body: object): Promise<void> {
  const response = await fetch(`${node.url}/api/v1/${path}`, { method: 'POST', body: JSON.stringify(body) })
  assert(response.ok, await response.text())
}

/** The UI is the one under test; its status requests go to `node`. */
async function showStatusOf({ page }: Session, node: Node): Promise<void> {
  await page.route('**/api/v1/status/**', async (route) => {
    const { pathname, search } = new URL(route.request().url())
    await route.fulfill({ response: await route.fetch({ url: node.url + pathname + search }) })
  })
}

/** Runs `check` on a cluster of the nodes a, b and c, each with every shard. */
async function withThree(binary: string, check: (three: Three) => Promise<void>): Promise<void> {
  const etcd = await startEtcd()
  const nodes: Node[] = []
  const hosts: object[] = []
  const add = async (id: string) => {
    const port = await freePort()
    const discovery = { type: 'm3db_cluster', m3dbCluster: { endpoints: [etcd.url] } }
    const db = { hostID: { value: id }, listenAddress: `127.0.0.1:${port}`, discovery }
    const node = await start(binary, JSON.stringify({ db, coordinator: {} }, null, 1))
    nodes.push(node)
    hosts.push({ id, address: '127.0.0.1', port, isolationGroup: id, zone: 'embedded' })
    return { ...node, port }
  }
  try {
    const [a, b, c] = [await add('a'), await add('b'), await add('c')]
    const database = { type: 'cluster', namespaceName: 'default', numShards: '64', replicationFactor: '3', hosts }
    await post(c, 'database/create', database)
    await check({ a, b, c, add })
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
        await hasText(page.getByRole('row'), /^b\s*up.*64 available.*s \([ac]\)\s*in sync/)
        await post(a, 'services/m3db/namespace', AGGREGATED)
        await hasText(main, /computed by the storage nodes. Leader: [abc]/)
        await hasText(page.getByRole('row'), /^10s/)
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
        await hasText(page.getByRole('row'), /^c\s*d\s*stuck.*64.*\/s/)
        await hasText(page.getByRole('status'), 'it needs node b, which is down')
        await hasText(page.getByRole('row'), /^d\s*up.*64 leaving/)
        await hasText(page.getByRole('row'), /^c\s*up.*64 initializing/)
        await picture(user, 'cluster-move')
        await post(a, 'services/m3db/placement/cancel', {})
        await page.getByRole('heading', { name: 'Shard moves' }).waitFor({ state: 'detached' })
        await page.unrouteAll({ behavior: 'wait' })
      }),
  },
]
