/** Runs the binary under test on free ports, in a temporary directory. */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Page } from 'playwright-core'

/** A start with an empty directory takes less than a second; a debug build on a busy machine more. */
const START_MS_MAX = 30_000
const STOP_MS_MAX = 20_000

/** The line of the start banner with the port that the kernel chose. */
const ADDRESS = /^\s*API\s+(https?:\/\/[^\s]+)/m

export interface Node {
  /** `http://127.0.0.1:PORT` */
  readonly url: string
  stop(): Promise<void>
}

export async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await once(server.close(), 'close')
  return port
}

/** Starts a node and waits until it listens. */
export async function start(binary: string, configuration: string): Promise<Node> {
  const directory = await mkdtemp(join(tmpdir(), 'm3ring-ui-'))
  const file = join(directory, 'node.yml')
  await writeFile(file, configuration)
  const local = ['--http.listen', '127.0.0.1:0', '--metrics.listen', '127.0.0.1:0']
  const child = spawn(binary, ['-f', file, '--data-dir', join(directory, 'data'), ...local], {
    stdio: ['ignore', 'ignore', 'pipe'],
  })
  const stop = async (): Promise<void> => {
    await end(child)
    await rm(directory, { recursive: true, force: true })
  }
  try {
    return { url: await addressOf(child), stop }
  } catch (error) {
    await stop()
    throw error
  }
}

type Post = (path: string, body: string) => Promise<void>

/** Runs `check` while the page's API requests go to a new node. */
export async function withNode(binary: string, page: Page, settings: object, check: (post: Post, url: string) => Promise<void>) {
  const node = await start(binary, JSON.stringify(settings))
  try {
    await page.route(/\/api\/v1\//, async (route) => {
      const { pathname, search } = new URL(route.request().url())
      await route.fulfill({ response: await route.fetch({ url: node.url + pathname + search }) })
    })
    const post: Post = async (path, body) => {
      const response = await fetch(`${node.url}/${path}`, { method: 'POST', body })
      assert(response.ok, await response.text())
    }
    await check(post, node.url)
  } finally {
    await page.unrouteAll({ behavior: 'ignoreErrors' })
    await node.stop()
  }
}

function addressOf(child: ChildProcess): Promise<string> {
  return new Promise((resolve, reject) => {
    let output = ''
    const fail = (why: string): void => reject(new Error(`the node ${why}:\n${output}`))
    const timer = setTimeout(() => fail('did not start in time'), START_MS_MAX)
    child.stderr?.setEncoding('utf8').on('data', (text: string) => {
      output = (output + text).slice(-100_000)
      const url = ADDRESS.exec(output)?.[1]
      if (url !== undefined && output.includes('serving')) {
        clearTimeout(timer)
        resolve(url)
      }
    })
    child.once('error', (error) => fail(`cannot be run (${error.message})`))
    child.once('exit', (code) => fail(`exited with ${code ?? 'a signal'}`))
  })
}

/** Stops a process and waits until it has exited. */
export function end(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null || child.pid === undefined) {
    return Promise.resolve()
  }
  return new Promise((resolve) => {
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_MS_MAX)
    child.once('exit', () => {
      clearTimeout(timer)
      resolve()
    })
    child.kill('SIGTERM')
  })
}
