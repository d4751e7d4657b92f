// The Alerts and Rules views: from a node of their own, and from given responses for states that would not last.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import type { Page } from 'playwright-core'
import { fits, fitsPhoneAndDesk, hasText } from './asserts.ts'
import type { Check } from './main.ts'
import { withNode } from './server.ts'

const PHONE = { theme: 'dark', width: 390 } as const
const MINUTE_MS = 60_000
const NOTIFICATION_MS_MAX = 60_000
const MARKUP = '<b>bold</b>'
const RULES = /\/api\/v1\/rules(\?|$)/

const RULE = {
  ...{ type: 'alerting', name: 'Quiet', query: 'up == 0', labels: {}, health: 'ok', state: 'inactive' },
  ...{ evaluationTime: 0.002, lastEvaluation: '2020-01-01T00:00:00Z' },
}
const GROUP = { name: 'jobs', file: 'jobs.yml', interval: 60, limit: 0, evaluationTime: 0.002, leader: 'node-b' }

const rowsOf = (page: Page, name = 'Rules') => page.getByRole('list', { name }).getByRole('listitem')

async function respond(page: Page, rules: object[], warnings: string[] = []): Promise<void> {
  await page.route(RULES, (route) => route.fulfill({ json: { data: { groups: [{ ...GROUP, rules }] }, warnings } }))
}

const evaluated = (binary: string): Check => ({
  name: 'rules: alerts, errors and definitions are shown, and a generatorURL opens its query',
  look: PHONE,
  run: async ({ page, open }) => {
    const alertmanager = createServer().listen(0, '127.0.0.1')
    await once(alertmanager, 'listening')
    const target = `127.0.0.1:${(alertmanager.address() as AddressInfo).port}`
    const alerting = {
      alertmanagers: [{ static_configs: [{ targets: [target] }] }],
      alert_relabel_configs: [{ source_labels: ['alertname'], regex: 'Loud', action: 'keep' }],
    }
    const rules = [
      { record: 'one:sum', expr: 'vector(1)' },
      { alert: 'Waiting', expr: 'vector(1)', for: '1d' },
      { alert: 'Broken', expr: 'label_replace(vector(1), "a", "1", "", "") or vector(1)', labels: { a: '2' } },
      { alert: 'Loud', expr: 'vector(4000 + 321) > 1', labels: { a: MARKUP }, annotations: { summary: MARKUP } },
    ]

    await withNode(binary, page, { alerting }, async (post) => {
      const [received] = await Promise.all([
        once(alertmanager, 'request', { signal: AbortSignal.timeout(NOTIFICATION_MS_MAX) }),
        post('config/v1/rules/shop', JSON.stringify({ name: 'orders', interval: '1s', rules })),
      ])
      const [request, response] = received as [IncomingMessage, ServerResponse]
      const [{ generatorURL }] = (await json(request)) as [{ generatorURL: string }]
      response.end()

      await open('?view=alerts')
      await hasText(page.getByRole('main'), '1 alert firing, 1 pending.')
      await hasText(page.getByRole('main'), `http://${target}/api/v2/alerts`)
      await hasText(rowsOf(page).first(), new RegExp(`^firingLoud.*a=${MARKUP} value 4.321.*summary${MARKUP}`))
      assert.equal(await rowsOf(page).count(), 3)
      await fits(page)

      await page.getByRole('alert').getByRole('link', { name: '1 rule' }).click()
      await hasText(rowsOf(page).first(), /^failingBroken.*same label/)
      await open('?view=rules&type=recording')
      await rowsOf(page).getByRole('button').click()
      await page.reload()
      await hasText(rowsOf(page), /^okone:sum.*took.*vector\(1\).*fileshop/)
      await page.getByRole('link', { name: 'Graph' }).click()
      await hasText(page.getByRole('main'), '1 series')

      await open(generatorURL.slice(generatorURL.indexOf('graph?')))
      await hasText(page.getByRole('cell'), /4.?321/)
    }).finally(() => alertmanager.close())
  },
})

const linked: Check = {
  name: 'rules: only an annotation with a web address is a link',
  run: async (user, world) => {
    const annotations = { runbook_url: 'https://example.org/runbooks/quiet', script: 'javascript:void(0)//https://a' }
    const alert = { labels: { file: 'a\u202egnp.exe' }, annotations, state: 'firing', activeAt: RULE.lastEvaluation, value: '1' }
    await respond(user.page, [{ ...RULE, state: 'firing', alerts: [alert] }])
    await user.open('?view=alerts')
    await hasText(rowsOf(user.page), 'a\\u202egnp.exe')
    const links = user.page.locator('dd a')
    assert.equal(await links.count(), 1)
    assert.equal(await links.getAttribute('href'), annotations.runbook_url)
    await fitsPhoneAndDesk(user, world, 'alerts')
  },
}

const previewed = (binary: string): Check => ({
  name: "rules: a preview reads only its tenant's series, and follows edits",
  run: ({ page, open }) =>
    withNode(binary, page, {}, async (post) => {
      const from = (Math.floor(Date.now() / MINUTE_MS) - 120) * MINUTE_MS
      const lines = ['東', 'other'].flatMap((team) =>
        Array.from('0111111001110', (value, at) => `errors{team="${team}"} ${value} ${from + at * MINUTE_MS}\n`),
      )
      await post('api/v1/import/prometheus', lines.join(''))
      const rules = [{ alert: 'Errors', expr: 'sum(errors) == 1', for: '4m' }]
      await post('config/v1/rules/shop?tenant=team=東', JSON.stringify({ name: 'orders', interval: '1m', rules }))

      await open('?view=alerts')
      await hasText(rowsOf(page), 'group orders team=東')
      const [request] = await Promise.all([
        page.waitForRequest(/query_range/),
        rowsOf(page).getByRole('link', { name: 'Preview' }).click(),
      ])
      assert.match(request.postData() ?? '', /step=60&.*as_rule=true/)
      const rows = rowsOf(page, 'Timeline')
      await hasText(rows, '{team="東"}pending 2 times, 7 min · firing 1 time, 2 min')
      await rows.locator('svg').hover()
      await hasText(rows, /pending from .* to /)

      const edit = async (name: string, text: string) => {
        await page.getByRole('textbox', { name, exact: true }).fill(text)
        await page.getByRole('heading').click()
        await page.getByRole('button', { name: 'Preview' }).click()
      }
      await edit('keep_firing_for', '2m')
      await hasText(rows, 'pending 1 time, 4 min · firing 1 time, 9 min')
      await edit('Expression', 'label_replace(errors, "copy", "$1", "team", "(.*)") > 0')
      await hasText(rows, '{copy="東", team="東"}')
      await edit('interval', '1s')
      await hasText(page.getByRole('status'), 'The step is 9s')
      await edit('Expression', 'errors > > 1')
      await hasText(page.getByRole('alert'), 'parse error')
      assert.doesNotMatch(await page.getByRole('main').innerText(), /would have fired/)
      await edit('for', 'soon')
      await hasText(page.getByRole('alert'), 'Invalid for "soon"')
      await page.goBack()
      await hasText(page.getByRole('alert'), 'parse error')
      assert.equal(await page.getByRole('textbox', { name: 'for', exact: true }).inputValue(), '4m')
    }),
})

const others: Check[] = [
  {
    name: 'rules: a failing or unknown rule, a warning or a failed request never looks like no alerts',
    run: async ({ page, open }) => {
      const main = page.getByRole('main')
      for (const [change, warnings, expected] of [
        [{ health: 'err' }, [], '1 rule is failing'],
        [{ health: 'err', type: 'recording' }, [], '1 rule is failing'],
        [{ health: 'unknown', state: 'unknown' }, [], '1 rule is not evaluated yet'],
        [{}, ['jobs.yml is invalid'], 'jobs.yml is invalid'],
      ] as const) {
        await respond(page, [RULE, { ...RULE, ...change }], [...warnings])
        await open('?view=alerts&state=firing')
        await hasText(main, expected)
        assert.doesNotMatch(await main.innerText(), /No alerts/)
      }

      await respond(page, [RULE])
      await open('?view=alerts')
      await hasText(main, /No alerts.*leader node-b/)
      await page.route(RULES, (route) => route.fulfill({ status: 429, json: { error: 'too busy' } }))
      await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')))
      await hasText(main, 'too busy')
      assert.doesNotMatch(await main.innerText(), /No alerts|inactive/)
    },
  },
  {
    name: 'rules: of 10,000 rules a hundred are rendered, and filters reach all',
    run: async ({ page, open }) => {
      const many = Array.from({ length: 9999 }, (_, at) => ({ ...RULE, name: `Rule${at}`, evaluationTime: at / 1e6 }))
      await respond(page, [...many, { ...RULE, health: 'err', lastError: 'no majority' }])
      await open('?view=rules')
      await hasText(rowsOf(page).first(), 'no majority')
      assert.equal(await rowsOf(page).count(), 100)

      await page.getByLabel('Order').selectOption('Slowest first')
      await hasText(rowsOf(page).first(), 'Rule9998')
      await page.getByText('100 of 10000 rules').click()
      await page.getByText('500 of 10000 rules').waitFor()
      await page.getByRole('searchbox').fill('node-b rule5000')
      await hasText(rowsOf(page).first(), 'Rule5000')
      assert.equal(await rowsOf(page).count(), 1)
    },
  },
  {
    name: 'rules: the menu has one line on a phone, and the empty view leads to a preview',
    look: PHONE,
    run: async ({ page, open }) => {
      await open('?view=rules')
      await page.getByRole('link', { name: 'Preview this rule' }).click()
      await hasText(page.getByRole('status'), 'would have fired')

      const links = page.getByRole('navigation').getByRole('link')
      const tops = await links.evaluateAll((all) => all.map((link) => link.getBoundingClientRect().top))
      assert.equal(new Set(tops).size, 1)
      await fits(page)

      await open('?view=rules&preview=&expr={job="node"}&interval=30m')
      await hasText(page.getByRole('status'), 'Only the first 100 series')
    },
  },
]

export const rules = (binary: string): Check[] => [evaluated(binary), previewed(binary), linked, ...others]
