// The Node view.
import assert from 'node:assert/strict'
import { hasText, searchOf } from './asserts.ts'
import type { Check } from './main.ts'

/** Evaluates 10^11 samples, so it cannot finish before it is canceled. */
const SLOW = Array.from(
  { length: 24 },
  (_, at) => `count_over_time(mad_over_time(vector(time())[12h:1s])[1d:1s] offset ${at}s)`,
).join(' + ')

export const node: Check[] = [
  {
    name: 'node: disk use, and until when a deletion is recoverable',
    run: async ({ page, open }, { node: url }) => {
      const namespaces = `${url}/api/v1/services/m3db/namespace`
      const attributes = { resolutionDuration: '1h', downsampleOptions: { all: false } }
      const options = {
        retentionOptions: { retentionPeriodDuration: '8760h', blockSizeDuration: '48h', bufferPastDuration: '10m' },
        aggregationOptions: { aggregations: [{ aggregated: true, attributes }] },
      }
      const made = await fetch(namespaces, { method: 'POST', body: JSON.stringify({ name: 'hours', options }) })
      assert(made.ok, await made.text())
      const deleted = await fetch(`${namespaces}/hours`, { method: 'DELETE' })
      assert(deleted.ok, await deleted.text())
      await open('?view=node')
      const main = page.getByRole('main')
      await hasText(
        main,
        /Deletion of namespace hours\s*0 B, recoverable until 20\d\d-\d\d-\d\d \d\d:\d\d \((23 h|1 d)\)/,
      )
      await hasText(main, /free of [\d.]+ .iBAt the current rate/)
      await hasText(main, /on disk: [\d.]+ .iB in block files, [\d.]+ .iB in the commit log/)
      await hasText(main, /preallocated\. They hold [\d.,]+ \w+ of unflushed data/)
      await hasText(page.getByRole('region', { name: 'Namespaces' }), /default\s*3,1\d\d.*raw\s*30 d\s*1 d/)
      await hasText(page.getByRole('region', { name: 'Namespaces' }), /years.*5 min\s*2 y\s*2 d/)
    },
  },
  {
    name: 'node: an active query can be canceled, and only after a second click',
    run: async ({ page, open }, { node: url }) => {
      const pending = fetch(`${url}/api/v1/query`, {
        method: 'POST',
        body: new URLSearchParams({ query: SLOW, timeout: '2m' }),
      })
      await open('?view=node&part=queries')
      const row = page
        .getByRole('region', { name: 'Active queries' })
        .getByRole('row')
        .filter({ hasText: 'offset 7s' })
      await row.getByRole('button', { name: 'Cancel' }).click()
      await row.getByRole('button', { name: 'Keep running' }).click()
      await row.getByRole('button', { name: 'Cancel' }).click()
      await row.getByRole('button', { name: 'Cancel query' }).click()
      await hasText(page.getByRole('status'), 'Canceled: count_over_time')
      await row.waitFor({ state: 'detached' })
      const response = (await (await pending).json()) as { status: string; error: string }
      assert.equal(response.status, 'error')
      assert.match(response.error, /cancel/)
    },
  },
  {
    name: 'node: new samples and failed requests are shown within seconds',
    run: async ({ page, open }, { node: url }) => {
      await open('?view=node')
      const polls = () => page.waitForResponse((response) => response.url().endsWith('/metrics'))
      await polls()
      await fetch(`${url}/api/v1/json/write`, { method: 'POST', body: 'no JSON' })
      await fetch(`${url}/api/v1/import/prometheus`, { method: 'POST', body: 'seen_by_the_page 1\n' })
      await polls()
      // The current rate decays with later polls, but the sparkline keeps its peak.
      const picture = (text: string) =>
        page
          .getByRole('listitem')
          .filter({ hasText: text })
          .getByRole('img', { name: /at most (?!0$)/ })
      await picture('text import').waitFor()
      await picture('/api/v1/json/write 4xx').waitFor()
      await hasText(page.getByRole('region', { name: 'Rejected writes' }), /invalid JSON/)
    },
  },
  {
    name: 'node: earlier traffic, errors and rejected writes are shown after the first poll',
    run: async ({ page, open }, { node: url }) => {
      const lines = [9, 8, -90].map((days) => `rejected ${days} ${Date.now() + days * 86_400_000}`)
      for (const body of lines) await fetch(`${url}/api/v1/import/prometheus`, { method: 'POST', body })
      // Later polls get no response.
      let polls = 0
      await page.route('**/metrics', (route) => (polls++ === 0 ? route.continue() : undefined))
      await open('?view=node')
      await hasText(page.getByRole('region', { name: 'Traffic' }), /storedmeasuring…–[1-9]/)
      await hasText(page.getByRole('region', { name: 'Errors' }), /import\/prometheus 4xxmeasuring…–.*3/)
      const rows = page.getByRole('region', { name: 'Rejected writes' }).getByRole('row')
      await hasText(rows, /^timestamp too far in the future\s*400\s*2\s*127\.0\.0\.1.*1 earlier error/)
      await hasText(rows, /^timestamp too old\s*400\s*1\s*127\.0\.0\.1/)
    },
  },
  {
    name: 'node: downsampling rules are explained for a series, and others can be tested',
    run: async ({ page, open }) => {
      await open('?view=node&part=downsampling')
      await page.getByLabel('Series', { exact: true }).fill('node_cpu_seconds_total{cpu="0", mode="idle"}')
      await page.keyboard.press('Enter')
      await hasText(page.getByRole('listitem'), 'as node_cpu_seconds_total_by_mode{__rollup__="true", mode="idle"}')
      await hasText(page.getByRole('row'), /no debugging.*no: __name__ is "node_cpu_seconds_total"/)
      assert.match(searchOf(page), /series=node_cpu_seconds_total/)
      const rules = page.getByLabel('Downsampling rules, as in the configuration')
      await rules.fill('mappingRules:\n  - {name: x, filter: "job:victoriametrics", drop: true}')
      await page.getByRole('button', { name: 'Dry run' }).click()
      await hasText(page.getByRole('status'), /965 matched, 965 dropped/)
      await rules.fill('mappingRules: [{filter: "a:*b*c"}]')
      await page.getByRole('button', { name: 'Dry run' }).click()
      await hasText(page.getByRole('alert'), 'invalid filter')
    },
  },
  {
    name: 'node: relabeling rules can be tested on given and on stored series',
    run: async ({ page, open }) => {
      await open('?view=node&part=relabeling')
      await hasText(page.getByRole('region', { name: 'Relabeling', exact: true }), 'There are no relabeling rules')
      const form = page.getByRole('region', { name: 'Test relabeling' })
      const test = async (rules: string) => {
        await form.getByLabel('Relabeling rules').fill(rules)
        await form.getByRole('button', { name: 'Test' }).click()
      }
      await form.getByLabel('Example series').fill('up{env="<b>PROD</b>"}')
      await test('- {source_labels: [env], target_label: env, action: lowercase}')
      await hasText(form.getByRole('row'), /up\{env="<b>prod<\/b>"\}.*1\. lowercase/)
      await form.getByLabel('Selector of stored series').fill('node_cpu_seconds_total')
      await test('- {regex: mode, action: labeldrop}')
      await hasText(form.getByRole('status'), 'get the same labels as another')
      await test('- {action: dorp}')
      await hasText(form.getByRole('alert'), 'unknown action "dorp"')
    },
  },
  {
    name: 'node: a user without permission for the status sees the metrics',
    run: async ({ page, open }) => {
      const json = { status: 'error', errorType: 'forbidden', error: 'needs the admin permission' }
      for (const path of ['**/api/v1/status/node', '**/api/v1/rules/explain*']) {
        await page.route(path, (route) => route.fulfill({ status: 403, json }))
      }
      await open('?view=node')
      await hasText(page.getByRole('status'), 'You lack permission')
      await hasText(page.getByRole('region', { name: 'Namespaces' }), /default[–\s]*3,1\d\d/)
      await page.getByRole('tab', { name: 'Downsampling' }).click()
      await hasText(page.getByRole('alert'), 'needs the admin permission')
    },
  },
  {
    name: 'node: a pause between batches is not shown as an outage, but a minute of silence is',
    run: async ({ page, open }) => {
      let polls = 0
      await page.clock.install()
      // The second counter rises, so it gets a sparkline as soon as rates are known.
      const body = () => `coordinator_write_success 500\nm3ring_lines_taken_total ${++polls}\n`
      await page.route('**/metrics', (route) => route.fulfill({ body: body() }))
      await open('?view=node')
      const rows = page.getByRole('region', { name: 'Traffic' }).getByRole('listitem')
      const now = rows.first().locator('.number').first()
      await hasText(now, '–')

      await page.clock.fastForward(15_000)
      await rows.nth(1).getByRole('img').waitFor()
      assert.equal(await now.innerText(), '–')
      await page.clock.fastForward(60_000)
      await hasText(now, /^0$/)
    },
  },
  {
    name: 'node: remote reads and Graphite count as queries',
    run: async ({ page, open }, { node: url }) => {
      const read = 'api/v1/prom/remote/read?query=up&start=1&end=2&format=json'
      for (const path of [read, 'render?target=a&format=json', 'api/v1/query?query=1', 'api/v1/query?query=(']) {
        await (await fetch(`${url}/${path}`)).text()
      }
      await open('?view=node')
      for (const kind of ['remote read', 'Graphite', 'PromQL', 'PromQL, failed']) {
        await page.getByRole('region', { name: 'Traffic' }).getByText(kind, { exact: true }).waitFor()
      }
    },
  },
  {
    name: 'node: a dry run of retention rules shows what would disappear',
    run: async (user, { picture }) => {
      await user.open('?view=node&part=retention')
      const form = user.page.getByRole('region', { name: 'Test retention' })
      const test = async (rules: string) => {
        await form.getByLabel('Retention rules').fill(rules)
        await form.getByRole('button', { name: 'Test' }).click()
      }
      await test('')
      await hasText(form, /0 B would disappear.*are in force.*namespace default\s*30d/)
      await test('- {selector: up, keep: soon}')
      await hasText(form.getByRole('alert'), 'retention rule 1')

      await test(`- {selector: '{job="node"}', keep: 1h, then: ["7m:1y"]}\n- {selector: '{job=~".+"}', keep: 1s}`)
      await hasText(form.getByRole('row'), /\{job="node"\}\s*1h, then 7m:\w+/)
      await hasText(form.getByRole('status'), /[KM]iB would disappear/)
      await hasText(form.getByRole('status'), 'force: true')
      await hasText(form.getByRole('status'), '7m:')
      await picture(user, 'retention')
    },
  },
]
