// The browser tests: a node with a week of real exporters' data, and checks of each view.
//
//   npm run browser -- BINARY            the UI in the binary
//   npm run browser -- BINARY --dist     the UI in dist, as `npm run preview` serves it
//   npm run browser -- BINARY explore    only checks with this in their name; several may follow
//
// M3RING_SHARED is the directory with the capture, CHROMIUM the browser, M3RING_SCREENSHOTS a directory for screenshots.
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { Browser } from 'playwright-core'
import { preview } from 'vite'
import { launch, type Appearance, visit, type Session } from './browser.ts'
import { bucket } from './bucket.ts'
import { cluster } from './cluster.ts'
import { fill } from './data.ts'
import { docs } from './docs.ts'
import { explore } from './explore.ts'
import { graphite } from './graphite.ts'
import { navigation } from './navigation.ts'
import { node } from './node.ts'
import { pairs } from './pairs.ts'
import { pictures } from './pictures.ts'
import { prometheus } from './prometheus.ts'
import { query } from './query.ts'
import { results } from './results.ts'
import { rules } from './rules.ts'
import { type Node, start } from './server.ts'
import { storage } from './storage.ts'
import { targets } from './targets.ts'
import { tenants } from './tenants.ts'

/** Checks that run concurrently. */
const AT_ONCE = 2
const DESK: Appearance = { theme: 'light', width: 1280 }

/** A small commit log, so that there are block files. */
const CONFIGURATION = 'commitlog: { flushBytes: 64KiB }\n'

export interface Check {
  name: string
  look?: Appearance
  run: (user: Session, world: TestContext) => Promise<void>
}

export interface TestContext {
  /** The node's URL, for API requests. */
  node: string
  /** Prints a line. */
  say: (text: string) => void
  /** Saves a screenshot if `M3RING_SCREENSHOTS` is set. */
  picture: (user: Session, name: string) => Promise<void>
}

const say = (text: string) => process.stdout.write(`${text}\n`)

async function main(args: readonly string[]): Promise<number> {
  const [binary, ...rest] = args
  if (binary === undefined) {
    say('usage: npm run browser -- BINARY [--dist] [PART OF A CHECK’S NAME]...')
    return 2
  }
  const wanted = rest.filter((arg) => !arg.startsWith('--'))
  const ofNodes = [...node, ...bucket, ...pairs(binary), ...rules(binary), ...targets(binary), ...tenants(binary), ...cluster(binary)]
  const ofQueries = [...query, ...results, ...graphite(binary), ...explore]
  const all = [...ofQueries, ...ofNodes, ...storage(binary), ...navigation, ...prometheus(binary), ...docs, ...pictures]
  const checks = all.filter(({ name }) => wanted.length === 0 || wanted.some((part) => name.includes(part)))
  const browser = await launch()
  let server: Node | undefined
  try {
    server = await start(binary, CONFIGURATION)
    const began = performance.now()
    const samples = await fill(server.url, process.env.M3RING_SHARED ?? '../../shared', Date.now())
    say(`${samples.toLocaleString('en')} samples of a week sent in ${seconds(began)}`)
    const page = rest.includes('--dist') ? await showDist(server.url) : server.url
    const failed = await runAll(checks, browser, page, server.url)
    say(`${checks.length - failed} passed, ${failed} failed`)
    return failed === 0 && checks.length > 0 ? 0 : 1
  } finally {
    await browser.close()
    await server?.stop()
  }
}

const seconds = (began: number) => `${((performance.now() - began) / 1000).toFixed(1)} s`

/** Serves `dist` with the node's Content Security Policy, and proxies the API. */
async function showDist(url: string): Promise<string> {
  process.env.M3RING_NODE = url
  const served = await preview({ preview: { port: 0, host: '127.0.0.1' }, logLevel: 'error' })
  const address = served.resolvedUrls?.local[0]
  if (address === undefined) throw new Error('dist is not served')
  served.httpServer.unref()
  return new URL(address).origin
}

async function runAll(checks: readonly Check[], browser: Browser, page: string, api: string): Promise<number> {
  const directory = process.env.M3RING_SCREENSHOTS
  if (directory) await mkdir(directory, { recursive: true })
  const picture = async (user: Session, name: string) => {
    if (directory) await user.page.screenshot({ path: join(directory, `${name}.png`), fullPage: true })
  }
  const waiting = [...checks]
  let failed = 0
  const work = async () => {
    for (let check = waiting.shift(); check; check = waiting.shift()) {
      const began = performance.now()
      const user = await visit(browser, page, check.look ?? DESK)
      try {
        await check.run(user, { node: api, picture, say })
        const violations = user.violations()
        if (violations.length > 0) throw new Error(violations.join('\n'))
        say(`ok      ${check.name} (${seconds(began)})`)
      } catch (error) {
        failed += 1
        await picture(user, `failed-${failed}`).catch(() => undefined)
        const violations = user.violations().map((complaint) => `\n${complaint}`)
        say(`FAILED  ${check.name}\n${error instanceof Error ? error.message : String(error)}${violations.join('')}`)
      }
      await user.leave()
    }
  }
  await Promise.all(Array.from({ length: AT_ONCE }, work))
  return failed
}

process.exitCode = await main(process.argv.slice(2))
