// Graphite in the Query view, on a node of its own that receives Carbon lines.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { fits, hasText, isSettled, searchOf } from './asserts.ts'
import type { Session } from './browser.ts'
import type { Check } from './main.ts'
import { freePort, start } from './server.ts'

/** Carbon's paths cannot contain spaces. */
const HOSTILE = "<img/src=x/onerror=document['title']='no'>"
const PATHS = [
  ...['db01', 'web01', 'web02'].flatMap((host) => ['idle', 'user'].map((mode) => `servers.${host}.cpu.${mode}`)),
  ...Array.from({ length: 20 }, (_, at) => `queues.q${at}`),
  `odd.${HOSTILE}`,
]
const WAIT_MS_MAX = 20_000

/** Five minutes of each path. */
async function fill(url: string, port: number): Promise<void> {
  const now = Math.floor(Date.now() / 1000)
  const value = (index: number, at: number) => 10 * index + 4 * Math.sin(at / 3 + index)
  const lines = PATHS.flatMap((path, index) =>
    Array.from({ length: 30 }, (_, at) => `${path} ${value(index, at)} ${now - 300 + 10 * at}\n`),
  )
  await once(connect(port, '127.0.0.1').end(lines.join('')), 'finish')
  const deadline = Date.now() + WAIT_MS_MAX
  while (((await (await fetch(`${url}/metrics/index.json`)).json()) as string[]).length < PATHS.length) {
    assert(Date.now() < deadline, 'the lines were not stored')
    await sleep(50)
  }
}

/** Runs `check` with the UI under test, whose Graphite requests go to a node with the paths above. */
async function withPaths(binary: string, { page }: Session, check: () => Promise<void>): Promise<void> {
  const port = await freePort()
  const node = await start(binary, `coordinator: { carbon: { ingester: { listenAddress: "127.0.0.1:${port}" } } }\n`)
  try {
    await fill(node.url, port)
    await page.route(/\/(render|functions|metrics\/find)$/, async (route) => {
      const url = node.url + new URL(route.request().url()).pathname
      await route.fulfill({ response: await route.fetch({ url }) })
    })
    await check()
  } finally {
    await page.unrouteAll({ behavior: 'ignoreErrors' })
    await node.stop()
  }
}

export const graphite = (binary: string): Check[] => [
  {
    name: 'graphite: a path is found in the tree and graphed, and a target is completed and corrected',
    run: (user, { picture }) =>
      withPaths(binary, user, async () => {
        const { page, open } = user
        const editor = page.getByRole('textbox', { name: 'Expression 1' })
        const series = page.getByRole('group', { name: 'Series' })
        const level = (glob: string) => page.getByRole('group', { name: glob, exact: true })
        const click = (glob: string, name: string) => level(glob).getByRole('button', { name, exact: true }).click()
        const write = async (text: string) => {
          await editor.press('ControlOrMeta+a')
          await page.keyboard.insertText(text)
        }

        await open('?g0.expr=&g0.range_input=10m')
        await page.getByRole('combobox', { name: 'Query language' }).selectOption('Graphite')
        await click('*', 'servers')
        await click('servers.*', '*')
        await click('servers.*.*', 'cpu')
        await click('servers.*.cpu.*', 'user')
        await hasText(series, 'servers.web02.cpu.user')
        await hasText(page.getByRole('main'), /3 series · \d+ points · step 10s/)
        assert.match(searchOf(page), /expr=servers\.\*\.cpu\.user&g0\.lang=graphite.*branch=servers\.\*\.cpu$/)
        await page.reload()
        await hasText(series, 'servers.db01.cpu.user')
        await hasText(level('servers.*.cpu.*').getByRole('button', { pressed: true }), 'user')
        await isSettled(page)
        await picture(user, 'graphite-tree')

        await click('*', 'queues')
        await level('queues.*').getByRole('searchbox').fill('17')
        await level('queues.*').getByRole('button', { name: 'q16' }).waitFor({ state: 'detached' })
        await click('queues.*', 'q17')
        await hasText(series, 'queues.q17')
        await click('*', 'odd')
        await click('odd.*', HOSTILE)
        await hasText(series, `odd.${HOSTILE}`)

        await write('sumSer')
        await hasText(page.getByRole('option'), 'sumSeriesWithWildcards')
        await write('scale(servers.we')
        await hasText(page.getByRole('option'), 'web02')
        await write('scale(servers.*.cpu.user oops)')
        await editor.press('Enter')
        await hasText(page.getByRole('alert'), "oops)': at character 26: expected ',' or ')'")
        await hasText(page.locator('.cm-lintRange-error'), /^oops$/)

        await write('removeAboveValue(queues.q1, -1)')
        await editor.press('Enter')
        await hasText(series, /removeAboveValue.*––––$/)

        const total = "sumSeries(servers.*.cpu.user)|alias('total')"
        await write(`group(${total}, constantLine(50), summarize(queues.q1, '1min', 'max'))`)
        await editor.press('Enter')
        await hasText(series, 'total')
        await hasText(series, 'summarize(queues.q1')
        await page.emulateMedia({ colorScheme: 'dark' })
        await isSettled(page)
        await picture(user, 'graphite-steps')
        await page.setViewportSize({ width: 360, height: 780 })
        await page.reload()
        await hasText(series, 'total')
        await isSettled(page)
        await fits(page)
        await picture(user, 'graphite-phone')
      }),
  },
]
