// Results in the Query view: several in one graph, as a table, as CSV, and why a join has none.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import type { Locator } from 'playwright-core'
import { paramsOfQuery } from '../src/query/link.ts'
import { copies, fitsPhoneAndDesk, hasText, isSettled, showsAllColumns } from './asserts.ts'
import type { Check } from './main.ts'

const searchFor = (...expressions: string[]) => `?${paramsOfQuery(...expressions).toString()}`
const tableOf = (expr: string) => `?${new URLSearchParams({ 'g0.expr': expr, 'g0.tab': 'table' }).toString()}`
const withLabel = (value: string) => `label_replace(vector(-1), "a", "${value}", "", "")`

async function download(part: Locator): Promise<string> {
  const button = part.getByRole('button', { name: 'CSV' })
  const [file] = await Promise.all([part.page().waitForEvent('download'), button.click()])
  return readFile(await file.path(), 'utf8')
}

export const results: Check[] = [
  {
    name: 'results: the y axis has ticks for tiny and huge values',
    run: async ({ page, open }) => {
      await page.addInitScript(`CanvasRenderingContext2D.prototype.fillText = function (text) { this.canvas.append(text + ' ') }`)
      for (const factor of ['1e-20', '1e300', '1e-300']) {
        for (const log of [0, 1]) {
          await open(`${searchFor(`vector(time() % 600 * ${factor})`)}&g0.log=${log}`)
          await page.locator('canvas', { hasText: /(\S+e[-+]\d+ ){3}/ }).waitFor()
        }
      }
    },
  },
  {
    name: 'results: a logarithmic graph says that it omits values',
    run: async ({ page, open }) => {
      const notice = page.getByText('omits values at or below zero')
      await open(`${searchFor(`${withLabel('x')} or node_load1 + 1`)}&g0.log=1`)
      await notice.waitFor()
      await page.getByRole('button', { name: 'Log', exact: true }).click()
      await notice.waitFor({ state: 'detached' })
    },
  },
  {
    name: 'results: native histograms hide no other series, and their lines are explained',
    run: async ({ page, open }) => {
      const histogram = 'rate(checkout_duration_seconds[5m])'
      const notice = page.getByText('Native histograms are drawn as their count')
      await open(searchFor(`${histogram} or node_load1`))
      await hasText(page.locator('.legend-row'), 'node_load1')
      await notice.waitFor()

      await open(searchFor(histogram, 'node_load1'))
      await page.locator('.heat-scale').waitFor()
      assert.equal(await notice.count(), 0)
      await page.getByRole('button', { name: 'One graph' }).click()
      await notice.waitFor()
    },
  },
  {
    name: 'results: label values keep their spaces',
    run: async ({ page, open }) => {
      await open(searchFor(withLabel('x  y')))
      assert.match(await page.locator('.legend-row').innerText(), /x {2}y/)
      await page.getByRole('tab', { name: 'Table' }).click()
      assert.equal(await page.getByRole('cell').first().innerText(), 'x  y')
    },
  },
  {
    name: 'results: the Value column of a table is in sight at any width',
    run: async (user, world) => {
      const { page, open } = user
      const values = page.getByRole('region', { name: 'Result' }).locator('tr > :last-child')
      const tables = {
        up: 'up',
        rates: 'topk(6, rate(prometheus_http_request_duration_seconds_bucket[1h]))',
        wide: 'node_uname_info * on (instance) group_right (release, version, machine) node_os_info',
        range: 'node_load1[5m]',
        histogram: 'rate(checkout_duration_seconds[5m])',
      }
      for (const [name, expr] of Object.entries(tables)) {
        await open(tableOf(expr))
        await hasText(values, /\d/)
        if (name === 'histogram') await values.locator('summary').click()
        for (const width of [1200, 720, 390]) {
          await page.setViewportSize({ width, height: 700 })
          await page.getByRole('button', { name: 'As text' }).waitFor({ state: width > 700 ? 'visible' : 'detached' })
          const right = await values.evaluateAll((all) => Math.max(...all.map((one) => one.getBoundingClientRect().right)))
          assert(right <= width, `at ${width} px, the values of ${name} end at ${right} px`)
          if (width === 720) await world.picture(user, `table-${name}-720`)
        }
        await showsAllColumns(page)
        await fitsPhoneAndDesk(user, world, `table-${name}`)
      }
    },
  },
  {
    name: 'results: a click on a label copies a matcher that selects its series',
    look: { theme: 'light', width: 1200 },
    run: async (user, world) => {
      const { page, open } = user
      const cells = page.getByRole('cell')
      await open(tableOf('node_cpu_seconds_total{cpu="0", mode="idle"}'))
      await copies(cells.getByText('node_cpu_seconds_total'), 'node_cpu_seconds_total')
      await copies(cells.getByText('idle'), 'mode="idle"')
      await world.picture(user, 'copy-label-1200')

      // Selecting text leaves the clipboard alone.
      const box = await cells.getByText('node_cpu_seconds_total').boundingBox()
      assert(box)
      await page.mouse.move(box.x + 2, box.y + 8)
      await page.mouse.down()
      await page.mouse.move(box.x + 60, box.y + 8)
      await page.mouse.up()
      assert.equal(await page.evaluate(() => navigator.clipboard.readText()), 'mode="idle"')

      await page.setViewportSize({ width: 390, height: 700 })
      await copies(cells.getByText('cpu="0"'), 'cpu="0"')
      await world.picture(user, 'copy-label-390')

      await open(tableOf('last_over_time(hostile_total[1h])'))
      await hasText(cells, 'onerror')
      for (const label of await cells.getByText(/^value=/).all()) {
        await copies(label, await label.innerText())
        const query = `last_over_time(hostile_total{${await label.innerText()}}[1h])`
        const response = await fetch(`${world.node}/api/v1/query`, { method: 'POST', body: new URLSearchParams({ query }) })
        const { data } = (await response.json()) as { data?: { result: unknown[] } }
        assert.equal(data?.result.length, 1, query)
      }

      await open(searchFor(withLabel('x')))
      await page.getByRole('application').press('ArrowLeft')
      await page.keyboard.press('Enter')
      await copies(page.locator('.tip.held dd'), 'a="x"')
    },
  },
  {
    name: 'results: expressions share one graph, which follows their panels',
    run: async (user, world) => {
      const { page, open } = user
      const graph = page.getByRole('region', { name: 'All expressions' })
      const rows = graph.locator('.legend-row')
      await open(searchFor('node_load1', 'avg(node_load5)', 'sum('))
      await page.getByRole('button', { name: 'One graph' }).click()
      await page.reload()
      await hasText(rows, '#1 node_load1')
      await hasText(rows, '#2 avg(node_load5)')
      await hasText(page.getByRole('region', { name: 'Expression 3' }), 'parse error')
      await page.getByRole('button', { name: 'Remove' }).last().click()
      assert.equal(await page.getByRole('application').count(), 1)
      assert.match(await download(graph), /^\ufefftime,"#1 node_load1.*","#2 avg\(node_load5\)"\r\n20/)

      await rows.first().click()
      await page.getByRole('button', { name: 'Run all' }).click()
      await isSettled(page)
      await graph.getByRole('button', { name: 'Show all' }).click()
      await fitsPhoneAndDesk(user, world, 'one-graph')

      await page.getByRole('button', { name: 'Move down' }).first().click()
      await hasText(rows, '#2 node_load1')
      await page.getByRole('button', { name: 'Hide the result' }).first().click()
      await rows.filter({ hasText: 'node_load5' }).waitFor({ state: 'detached' })
    },
  },
  {
    name: 'results: expressions that were run at different times have the same times in one graph',
    run: async ({ page, open }) => {
      await open(`${searchFor('vector(time())', 'vector(time())')}&g0.step_input=600&g1.step_input=600`)
      await page.getByRole('button', { name: 'Run', exact: true }).last().click()
      await page.getByRole('button', { name: 'One graph' }).click()
      const graph = page.getByRole('region', { name: 'All expressions' })
      await hasText(graph.locator('.legend-row'), '#2')
      await isSettled(page)
      assert.match(await download(graph), /Z,([\d.]+),\1\r\n$/)
    },
  },
  {
    name: 'results: a spreadsheet gets numbers as numbers and labels as text',
    run: async ({ page, open }) => {
      const main = page.getByRole('main')
      await open(searchFor(withLabel('=1+温')))
      assert.match(await download(main), /^\ufefftime,"\{a=""=1\+温""\}"\r\n\S+Z,-1\r\n/)
      await page.getByRole('tab', { name: 'Table' }).click()
      await page.getByRole('button', { name: 'Copy table' }).click()
      await hasText(main, 'Copied')
      assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "a\tvalue\n'=1+温\t-1")
      assert.match(await download(main), /value\r\n"\{a=""=1\+温""\}",\S+Z,-1\r\n$/)

      await open('?g0.expr=node_load1&g0.tab=raw')
      assert.match(await download(main), /value(\r\n"node_load1.*Z,[\d.]+){2}/)
    },
  },
  {
    name: 'results: a direction control in a label is shown, not applied',
    run: async ({ page, open }) => {
      const escaped = 'a\\u202egnp.exe'
      await open(searchFor(withLabel('a\u202egnp.exe')))
      await hasText(page.getByRole('group', { name: 'Series' }), escaped)
      await page.getByRole('tab', { name: 'Table' }).click()
      await hasText(page.getByRole('cell'), escaped)
      assert.doesNotMatch(await page.getByRole('textbox', { name: 'Expression 1' }).innerText(), /\u202e/)
      assert.doesNotMatch(await page.title(), /\u202e/)
    },
  },
  {
    name: 'results: an empty join is explained, and the suggested clause works',
    run: async (user, world) => {
      const { page, open } = user
      const sum = (labels: string) => `sum by (${labels}) (node_cpu_seconds_total)`
      await open(searchFor(`${sum('mode')} / ${sum('cpu')}`))
      await page.getByRole('tab', { name: 'Table' }).click()
      await page.getByRole('button', { name: 'Show why' }).click()
      await hasText(page.getByRole('status'), 'Only the right side has the label cpu. Only the left side has the label mode.')

      await open(searchFor(`${sum('job, mode')} / ${sum('job')}`))
      await page.getByRole('button', { name: 'Show why' }).click()
      await hasText(page.getByRole('row'), /mode="idle"\}1none/)
      await fitsPhoneAndDesk(user, world, 'join')
      const operator = await page.getByRole('status').locator('code').innerText()
      await open(searchFor(`${sum('job, mode')} ${operator} ${sum('job')}`))
      await hasText(page.getByRole('group', { name: 'Series' }), 'mode="idle"')
    },
  },
]
