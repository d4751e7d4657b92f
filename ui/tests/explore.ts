// The Explore view: metrics, cardinality, and the links from there to a graph.
import assert from 'node:assert/strict'
import { hasText, isSettled, searchOf, showsAllColumns } from './asserts.ts'
import { HOSTILE } from './data.ts'
import type { Check } from './main.ts'

export const explore: Check[] = [
  {
    name: 'explore: a few letters find a metric, its labels and a graph of it',
    run: async ({ page, open }) => {
      await open('?view=explore')
      await page.getByRole('searchbox').fill('nodcpusec')
      const metric = page.getByRole('listitem').filter({ hasText: 'node_cpu_seconds_total' })
      await hasText(metric, 'Seconds the CPUs spent in each mode.')
      await hasText(metric, 'counter')
      await hasText(metric, '16 series')
      await metric.getByRole('button', { name: 'node_cpu_seconds_total' }).click()
      await page.getByRole('button', { name: 'mode 8' }).click()
      await hasText(page.getByRole('row'), /idle\s*2\s*12.5 %/)
      assert.equal(searchOf(page), '?view=explore&search=nodcpusec&metric=node_cpu_seconds_total&label=mode')
      const shared = await page.context().newPage()
      await shared.goto(page.url())
      await hasText(shared.getByRole('row'), /idle\s*2\s*12.5 %/)
      await page.getByRole('link', { name: 'idle' }).click()
      assert.match(searchOf(page), /^\?g0\.expr=rate\(node_cpu_seconds_total\{mode="idle"\}\[5m\]\)/)
    },
  },
  {
    name: 'explore: series counts that fail are reported, and can be retried',
    run: async ({ page, open }) => {
      await page.route(/status\/tsdb/, (route) => route.fulfill({ status: 429, body: 'Too many requests' }), { times: 1 })
      await open('?view=explore&search=node_cpu_seconds_total')
      await hasText(page.getByRole('alert'), 'Cannot count the series.')
      await page.getByRole('button', { name: 'Retry' }).click()
      await hasText(page.getByRole('listitem'), '16 series')
    },
  },
  {
    name: 'explore: several words find a metric, in any order',
    run: async ({ page, open }) => {
      for (const search of ['cpu seconds node', ' Seconds  NODE cpu ']) {
        await open(`?view=explore&search=${search}`)
        await hasText(page.getByRole('listitem').first(), /^node_cpu_\w*seconds_total/)
      }
      await page.getByRole('searchbox').fill('checkout duration')
      await hasText(page.getByRole('status'), /^1 metric$/)
    },
  },
  {
    name: 'explore: the cardinality of a day is compared with the day before',
    run: async ({ page, open }, { node }) => {
      const [first, second] = [Date.now() - 4 * 86_400_000, Date.now() - 3 * 86_400_000]
      const lines = [`daily{id="a"} 1 ${first}`, ...['a', 'b', 'c'].map((id) => `daily{id="${id}"} 1 ${second}`)]
      await fetch(`${node}/api/v1/import/prometheus`, { method: 'POST', body: lines.join('\n') })
      await open('?view=explore&part=series&match=daily')
      await page.getByRole('button', { name: 'By day' }).click()
      await page.getByLabel('Day, UTC').fill(new Date(second).toISOString().slice(0, 10))
      await hasText(page.getByRole('main'), '3 series (+2 since the day before)')
      await hasText(page.getByRole('region', { name: 'Label-value pairs' }), /id=a\s*1\s*0.*id=b\s*1\s*\+1/)
      await page.getByRole('button', { name: 'Next day' }).click()
      await hasText(page.getByRole('main'), '0 series (-3 since the day before)')
    },
  },
  {
    name: 'explore: histograms are offered as quantiles',
    run: async ({ page, open }) => {
      await open('?view=explore&search=checkout_duration_seconds')
      const metric = page.getByRole('listitem').filter({ hasText: 'How long a purchase takes.' })
      await hasText(metric, 'histogram')
      await hasText(metric, 'seconds')
      await metric.getByRole('link', { name: 'Graph' }).click()
      assert.match(searchOf(page), /histogram_quantile\(0\.99, sum\(rate\(checkout_duration_seconds\[5m\]\)\)\)/)
    },
  },
  {
    name: 'explore: clicks drill down into the cardinality, and the history leads back',
    run: async ({ page, open }) => {
      await open('?view=explore&part=series')
      await page.getByRole('link', { name: 'job=etcd', exact: true }).click()
      await hasText(page.getByRole('main'), /1,245 series/)
      await page.getByRole('link', { name: 'grpc_server_handled_total', exact: true }).click()
      await hasText(page.getByRole('main'), /697 series/)
      assert.match(searchOf(page), /match=\{job="etcd", __name__="grpc_server_handled_total"\}/)
      const labels = page.getByRole('region', { name: 'Labels', exact: true })
      await labels.getByRole('link', { name: 'grpc_method' }).click()
      await hasText(page.getByRole('region', { name: 'Values of grpc_method' }), /Watch\s*34\s*4.9 %/)
      await page.goBack()
      await page.goBack()
      await hasText(page.getByRole('main'), /1,245 series/)
      assert.equal(await page.getByLabel('Selector').inputValue(), '{job="etcd"}')
    },
  },
  {
    name: 'explore: an invalid selector is reported, and can be corrected',
    run: async ({ page, open }) => {
      await open('?view=explore&part=series')
      await page.getByLabel('Selector').fill('{job=')
      await page.keyboard.press('Enter')
      await hasText(page.getByRole('alert'), 'match[]')
      await page.getByLabel('Selector').fill('up')
      await page.keyboard.press('Enter')
      await hasText(page.getByRole('main'), /4 series with \d+ label-value pairs/)
      assert.equal(await page.getByRole('alert').count(), 0)
    },
  },
  {
    name: 'explore: unused metrics can be copied, and leave the list once they are queried',
    run: async ({ page, open }, { node }) => {
      await fetch(`${node}/api/v1/query?query=go_info`)
      await open('?view=explore&part=unread&age=1d')
      const table = page.getByRole('region', { name: 'Unused metrics' })
      await hasText(table, /flag\s*155\s*4.9 %\s*never/)
      await page.getByRole('button', { name: 'Copy names' }).click()
      await hasText(page.getByRole('button'), 'Copied')
      const names = (await page.evaluate(() => navigator.clipboard.readText())).split('\n')
      assert(names.includes('flag') && !names.includes('go_info'), names.slice(0, 20).join())
    },
  },
  {
    name: 'explore: names and values of users stay text',
    run: async ({ page, open }) => {
      await open('?view=explore&search=hostile_total&metric=hostile_total&label=value')
      for (const value of Object.values(HOSTILE)) {
        await page.getByRole('link', { name: value, exact: true }).waitFor()
      }
      await hasText(page.getByRole('main'), `${HOSTILE.image} is the help of this metric`)
      await page.getByRole('link', { name: HOSTILE.quotes, exact: true }).click()
      const quoted = JSON.stringify(HOSTILE.quotes)
      assert.equal(new URL(page.url()).searchParams.get('g0.expr'), `rate(hostile_total{value=${quoted}}[5m])`)
      await open('?view=explore')
      await page.getByRole('button', { name: HOSTILE.image }).click()
      await hasText(page.getByRole('row'), /name\s*1\s*100 %/)
      await open('?view=explore&part=series&match=hostile_total&focus=value')
      await page.getByRole('link', { name: HOSTILE.script, exact: true }).first().click()
      await hasText(page.getByRole('main'), /1 series/)
      await isSettled(page)
    },
  },
  {
    name: 'explore: the keyboard alone leads from a search to a graph',
    run: async ({ page, open }) => {
      await open('?view=explore')
      await page.getByRole('searchbox').waitFor()
      await page.keyboard.type('node_load1')
      await hasText(page.getByRole('listitem').first(), /node_load1\s*gauge/)
      await page.keyboard.press('Tab')
      await page.keyboard.press('Enter')
      await hasText(page.getByRole('listitem').first(), 'Values of')
      await page.keyboard.press('Tab')
      await page.keyboard.press('Enter')
      await page.waitForURL(/g0\.expr=node_load1/)
    },
  },
  {
    name: 'explore: the series of a classic histogram have its type and help',
    run: async ({ page, open }) => {
      const family = 'etcd_disk_wal_fsync_duration_seconds'
      await open(`?view=explore&search=${family}`)
      const metric = (suffix: string) => page.getByRole('listitem').filter({ hasText: family + suffix })
      for (const suffix of ['_bucket', '_sum', '_count']) await hasText(metric(suffix), /histogram.*latency/)
      assert.equal(await metric('_count').getByRole('link').getAttribute('title'), `rate(${family}_count[5m])`)
    },
  },
  {
    name: 'explore: a phone shows the last column of every table',
    look: { theme: 'light', width: 390 },
    run: async ({ page, open }) => {
      const places = {
        'Last queried': 'part=unread',
        Change: `part=series&date=${new Date().toISOString().slice(0, 10)}`,
        Share: 'search=node_cpu&metric=node_cpu_seconds_total',
      }
      for (const [name, place] of Object.entries(places)) {
        await open(`?view=explore&${place}`)
        await page.getByRole('columnheader', { name }).first().waitFor()
        await showsAllColumns(page)
      }
    },
  },
]
