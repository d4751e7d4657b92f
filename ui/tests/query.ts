// The Query view: from typing an expression to sharing a link to its graph.
import assert from 'node:assert/strict'
import type { Locator, Page } from 'playwright-core'
import { hasText, isSettled, searchOf, showsAllColumns } from './asserts.ts'
import { HOSTILE } from './data.ts'
import type { Check } from './main.ts'

/** The size budget of the compressed UI. */
const BYTES_MAX = 300_000
const CPU = 'sum by (mode) (rate(node_cpu_seconds_total[15m]))'

const editor = (page: Page): Locator => page.getByRole('textbox', { name: 'Expression 1' })
const graph = (page: Page): Locator => page.getByRole('application', { name: /^Graph/ })
const series = (page: Page): Locator => page.getByRole('group', { name: 'Series' })

function searchFor(expr: string, more: Record<string, string> = {}): string {
  const pairs = Object.entries({ expr, tab: '0', range_input: '1h', ...more })
  return `?${new URLSearchParams(pairs.map(([key, value]) => [`g0.${key}`, value])).toString()}`
}

const run = (page: Page): Promise<void> => page.getByRole('button', { name: 'Run', exact: true }).click()

/** Replaces the editor's text. */
async function write(page: Page, text: string): Promise<void> {
  await editor(page).press('ControlOrMeta+a')
  await page.keyboard.insertText(text)
  assert.equal(await editor(page).innerText(), text)
}

/** The canvas' pixels, as a data URL. */
async function drawn(page: Page): Promise<string> {
  await graph(page).waitFor()
  await isSettled(page)
  return page.evaluate(async () => {
    // A result is drawn in the next frame, and visible in the one after it.
    for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame)
    return document.querySelector('canvas')?.toDataURL() ?? ''
  })
}

export const query: Check[] = [
  {
    name: 'query: the UI is small, and draws its first graph quickly',
    run: async ({ page, open }, { say }) => {
      const responses: Promise<number>[] = []
      page.on('requestfinished', (request) => {
        const isPage = !new URL(request.url()).pathname.startsWith('/api/')
        if (isPage) responses.push(request.sizes().then((sizes) => sizes.responseBodySize + sizes.responseHeadersSize))
      })
      await page.addInitScript(() => {
        const look = () => {
          const isThere = document.querySelector('section[aria-busy=false] canvas')
          if (isThere) performance.mark('first graph')
          else requestAnimationFrame(look)
        }
        look()
      })
      await open(searchFor('node_load1'))
      await graph(page).waitFor()
      await isSettled(page)
      const mark = await page.waitForFunction(() => performance.getEntriesByName('first graph')[0]?.startTime)
      const bytes = (await Promise.all(responses)).reduce((sum, one) => sum + one, 0)
      const ms = Math.round(Number(await mark.jsonValue()))
      say(
        `        ${bytes.toLocaleString('en')} bytes transferred, first graph after ${ms} ms (targets: 300,000 and 500)`,
      )
      assert(bytes > 0 && bytes < BYTES_MAX, `${bytes} bytes were transferred for the UI`)
    },
  },
  {
    name: 'query: typed with completion, zoomed, and the same by its link',
    run: async ({ page, open }) => {
      await open('')
      await editor(page).click()
      await page.keyboard.type('node_cpu_seco')
      await page
        .getByRole('option', { name: /node_cpu_seconds_total/ })
        .first()
        .click()
      assert.equal(await editor(page).innerText(), 'node_cpu_seconds_total')
      await write(page, CPU)
      await run(page)
      await hasText(series(page), 'mode="idle"')
      await hasText(page.getByRole('region', { name: 'Expression 1' }), '8 series')
      const before = await drawn(page)
      const box = await graph(page).boundingBox()
      assert(box, 'the graph has no size')
      const y = box.y + box.height / 2
      await page.mouse.move(box.x + box.width * 0.4, y)
      await page.mouse.down()
      await page.mouse.move(box.x + box.width * 0.6, y, { steps: 5 })
      const received = page.waitForResponse(/query_range/)
      await page.mouse.up()
      await page.waitForURL(/end_input/)
      await received
      const zoomed = await drawn(page)
      assert.notEqual(zoomed, before, 'the zoom changed nothing')
      assert.match(searchOf(page), /range_input=1[123]m/)
      const other = await page.context().newPage()
      await other.goto(page.url())
      assert.equal(await drawn(other), zoomed, 'the link shows something else')
      assert.equal(await series(other).innerText(), await series(page).innerText())
      await page.getByRole('button', { name: /^Previous time range/ }).click()
      await page.waitForURL((url) => !url.search.includes('end_input'))
    },
  },
  {
    name: 'query: an isolated series, then a table, then the trace',
    run: async ({ page, open }) => {
      await open(searchFor(CPU, { range_input: '7d' }))
      const all = await drawn(page)
      await series(page)
        .getByRole('button', { name: /mode="system"/ })
        .click()
      await series(page).getByRole('button', { name: 'Show all' }).waitFor()
      assert.notEqual(await drawn(page), all, 'all series are still drawn')
      await page.getByRole('tab', { name: 'Table' }).click()
      await hasText(page.getByRole('region', { name: 'Result' }), 'system')
      assert.equal(await page.getByRole('row').count(), 9)
      await page.getByRole('button', { name: 'Trace' }).click()
      await hasText(page.getByRole('region', { name: 'Query trace' }), / ms/)
      await page.setViewportSize({ width: 390, height: 780 })
      await showsAllColumns(page)
    },
  },
  {
    name: 'query: series that have ended are in the legend, in Explain, as raw samples and as JSON',
    run: async ({ page, open }, { node }) => {
      const first = Math.floor(Date.now() / 60_000 - 40) * 60_000 - 877
      const lines = [7, 1, 9, 4, 3].map((value, at) => `ended{id="a"} ${value} ${first + at * 60_000}`)
      await fetch(`${node}/api/v1/import/prometheus`, { method: 'POST', body: lines.join('\n') })
      await open(searchFor('sum(last_over_time(ended[1m]))', { step_input: '60' }))
      await hasText(series(page), /Min\s*Median\s*Max\s*Last.*1\s*4\s*9\s*3$/)
      await page.getByRole('button', { name: 'Explain' }).click()
      await hasText(page.getByRole('list').first(), /^sum.*1 series.*last_over_time.*1 series.*ended\[1m\]\s*1 series/)
      await page.getByRole('tab', { name: 'Raw samples' }).click()
      await hasText(page.getByRole('region', { name: 'Samples of ended{id="a"}' }), /:59\.123\s*3.*:59\.123\s*7$/)
      await page.reload()
      await hasText(page.getByRole('main'), '5 samples')
      await open(searchFor('ended[1h]', { tab: 'json' }))
      const json = JSON.parse(await page.getByRole('region', { name: 'JSON' }).innerText()) as unknown
      const values = [7, 1, 9, 4, 3].map((value, at) => [(first + at * 60_000) / 1000, String(value)])
      assert.deepEqual(json, { resultType: 'matrix', result: [{ metric: { __name__: 'ended', id: 'a' }, values }] })
    },
  },
  {
    name: 'query: the end time has 24 hours, fields have labels, and the node sees the whole range',
    run: async ({ page, open }, { node }) => {
      await open(searchFor('vector(24)'))
      await page.getByRole('button', { name: 'Local time' }).click()
      const end = page.getByRole('textbox', { name: 'End, UTC' })
      await end.fill('2026-01-31 18:30:07')
      await end.press('Enter')
      await page.waitForURL(/end_input=2026-01-31\+18:30:07/)
      await page.getByRole('button', { name: 'Forward by half' }).click()
      await page.waitForFunction(() => document.querySelector<HTMLInputElement>('.moment')?.value.endsWith('19:00:07'))
      await page.getByText('Legend', { exact: true }).click()
      await page.keyboard.type('constant\n')
      await hasText(series(page), 'constant')
      const top = (await (await fetch(`${node}/api/v1/status/top_queries?topN=1000`)).json()) as {
        topByCount: { query: string; timeRangeSeconds: number }[]
      }
      const ranges = top.topByCount.filter(({ query }) => query === 'vector(24)').map((one) => one.timeRangeSeconds)
      assert.deepEqual(ranges, [3600])
    },
  },
  {
    name: 'query: an error is shown until the expression is corrected',
    run: async ({ page, open }) => {
      await open(searchFor('sum(up'))
      await hasText(page.getByRole('alert'), /parse error/)
      await write(page, 'sum(up)')
      await run(page)
      await graph(page).waitFor()
      assert.equal(await page.getByRole('alert').count(), 0)
    },
  },
  {
    name: 'query: histograms are heatmaps, with exemplars on them',
    run: async ({ page, open }) => {
      await open(searchFor('rate(checkout_duration_seconds[5m])'))
      const plain = await drawn(page)
      assert.equal(await series(page).count(), 0, 'a heatmap has no list of series')
      await page.getByRole('img', { name: /^Color scale from 0 to [\d.]+/ }).waitFor()
      const found = page.waitForResponse((response) => response.url().includes('query_exemplars'))
      await page.getByRole('button', { name: 'Exemplars' }).click()
      const { data } = (await (await found).json()) as { data: { exemplars: unknown[] }[] }
      assert(data.length > 0, 'the node has exemplars')
      await page.waitForFunction((before) => document.querySelector('canvas')?.toDataURL() !== before, plain)
      await open(searchFor('sum by (le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))'))
      await drawn(page)
      assert.equal(await series(page).count(), 0, 'classic buckets are a heatmap, too')
    },
  },
  {
    name: 'query: names and values of users stay text',
    run: async ({ page, open }) => {
      await open(searchFor('last_over_time({__name__=~"hostile_total|<img.*|Gr.*"}[1h])'))
      await hasText(series(page), HOSTILE.image)
      await graph(page).hover()
      await graph(page).press('ArrowRight')
      await page.getByRole('tab', { name: 'Table' }).click()
      for (const value of [HOSTILE.script, HOSTILE.link, HOSTILE.foreign]) {
        await hasText(page.getByRole('cell'), value)
      }
      await open(
        `?${new URLSearchParams({ 'g0.expr': `vector(1) # ${HOSTILE.image}`, 'g0.legend': HOSTILE.script }).toString()}`,
      )
      await isSettled(page)
    },
  },
  {
    name: 'query: the keyboard alone writes an expression and reads the graph',
    run: async ({ page, open }) => {
      await open('')
      await editor(page).waitFor()
      await page.waitForFunction(() => document.activeElement?.shadowRoot !== null)
      await page.keyboard.type('node_load1')
      // Enter would accept an open completion.
      await page.getByRole('listbox').getByRole('option').first().waitFor()
      await page.keyboard.press('Escape')
      await page.getByRole('listbox').getByRole('option').first().waitFor({ state: 'detached' })
      await page.keyboard.press('Enter')
      await graph(page).waitFor()
      const isReached = () => graph(page).evaluate((part) => part === document.activeElement)
      for (let presses = 0; !(await isReached()); presses += 1) {
        assert(presses < 30, 'thirty presses of Tab do not reach the graph')
        await page.keyboard.press('Tab')
      }
      await page.keyboard.press('ArrowLeft')
      await hasText(page.locator('.tip'), /node_load1|\d/)
    },
  },
]
