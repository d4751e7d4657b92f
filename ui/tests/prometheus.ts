// Links made for Prometheus 2 and 3, and the tabs that show what its status pages show.
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { fitsPhoneAndDesk, hasText, isSettled, searchOf, showsAllColumns } from './asserts.ts'
import type { Check } from './main.ts'
import { freePort, withNode } from './server.ts'

const PREFIX = '/metrics-eu'
const MARKUP = '<b>shop</b>'

const selectedTab = (page: Page) => page.getByRole('tab', { selected: true })
const rowsOf = (page: Page, name: string) => page.getByRole('list', { name }).getByRole('listitem')

const queries: Check = {
  name: 'prometheus: links to a query open its tab, time and step',
  run: async ({ page, open }) => {
    const endSeconds = Math.floor(Date.now() / 3_600_000) * 3600
    const end = new Date(endSeconds * 1000).toISOString().slice(0, 19).replace('T', '+')
    const common = `g0.expr=up&g0.range_input=2h&g0.end_input=${end}&g0.moment_input=${end}`
    for (const link of [
      `graph?${common}&g0.tab=0&g0.stacked=0&g0.step_input=45`,
      `query?${common}&g0.tab=graph&g0.res_type=custom&g0.res_step=45`,
    ]) {
      const [request] = await Promise.all([page.waitForRequest(/query_range/), open(link)])
      const sent = new URLSearchParams(request.postData() ?? new URL(request.url()).search)
      assert.deepEqual(
        ['start', 'end', 'step'].map((name) => Number(sent.get(name))),
        [endSeconds - 7200, endSeconds, 45],
      )
      await hasText(selectedTab(page), 'Graph')
      assert.equal(new URL(page.url()).pathname, '/')
    }

    await open('query?g0.expr=vector(7)&g0.tab=table&g0.res_type=auto&g0.res_density=medium')
    await hasText(page.getByRole('cell'), /^7$/)
    await open('query?g0.expr=sum(up)&g0.tab=explain')
    await hasText(page.getByRole('button', { pressed: true }), 'Explain')
  },
}

const newest: Check = {
  name: 'prometheus: a link with a step or an end shows the newest samples',
  run: async ({ page, open }, { node }) => {
    const sampleMs = Date.now() - 1000
    await fetch(`${node}/api/v1/import/prometheus`, { method: 'POST', body: `just_begun 1 ${sampleMs}` })
    for (const time of ['g0.res_type=fixed&g0.res_step=3600', `g0.end_input=${sampleMs / 1000}&g0.res_step=60`]) {
      await open(`query?g0.expr=just_begun&g0.tab=graph&g0.range_input=1h&${time}`)
      await hasText(page.getByRole('group', { name: 'Series' }), 'just_begun')
    }
  },
}

const pages: Check = {
  name: 'prometheus: each page opens its view, and Back leaves it',
  run: async ({ page, open }) => {
    const views = [
      ['targets', 'Targets', 'No scrape targets'],
      ['service-discovery', 'Targets', 'No scrape targets'],
      ['alerts', 'Alerts', 'No alerting rules'],
      ['rules', 'Rules', 'No alerting or recording rules'],
      ['status', 'Node', 'Namespace'],
      ['config', 'Node', 'As this node has loaded it'],
      ['flags', 'Node', '--storage.tsdb.path'],
      ['alertmanager-discovery', 'Node', 'No Alertmanager is configured'],
      ['tsdb-status', 'Explore', 'label-value pairs'],
    ] as const
    for (const [link, view, text] of views) {
      await open(link)
      await hasText(page.getByRole('navigation', { name: 'Views' }).locator('[aria-current]'), view)
      await hasText(page.getByRole('main'), text)
    }
    await page.reload()
    await hasText(selectedTab(page), 'Cardinality')
    await page.goBack()
    await hasText(selectedTab(page), 'Alertmanagers')
  },
}

const filters = (binary: string): Check => ({
  name: 'prometheus: links keep their filters',
  run: async ({ page, open }, { node }) => {
    const common = {
      scrape_interval: '1s',
      static_configs: [{ targets: [new URL(node).host, 'unwanted:1'] }],
      relabel_configs: [{ source_labels: ['__address__'], regex: 'unwanted.*', action: 'drop' }],
    }
    const jobs = [
      { ...common, job_name: 'shop/good', metrics_path: '/federate', params: { 'match[]': ['none'] } },
      { ...common, job_name: 'shop/wrong', metrics_path: '/missing' },
    ]
    const rules = [
      { alert: 'Loud', expr: 'vector(1)' },
      { alert: 'Waiting', expr: 'vector(1)', for: '1d' },
      { alert: 'Quiet', expr: 'vector(1) > 1' },
      { alert: 'Broken', expr: 'label_replace(vector(1), "a", "1", "", "") or vector(1)', labels: { a: '2' } },
    ]
    const lists = async (link: string, list: string, expected: RegExp[]) => {
      await open(link)
      for (const text of expected) await hasText(rowsOf(page, list), text)
      assert.equal(await rowsOf(page, list).count(), expected.length, link)
    }

    await withNode(binary, page, { scrape_configs: jobs }, async (post) => {
      await post('config/v1/rules/shop', JSON.stringify({ name: 'orders', interval: '1s', rules }))
      await lists('targets?health=up&health=down', 'Targets', [/^down/, /^up/])
      await hasText(selectedTab(page), '2 down or up')
      await lists('targets?health=down', 'Targets', [/^down/])
      await lists('targets?pool=shop%2Fgood', 'Targets', [/^up/])
      await lists('targets?scrapePool=shop%2Fwrong&search=', 'Targets', [/^down/])
      await lists('targets#pool-shop/wrong', 'Targets', [/^down/])
      await lists('targets?search=federate', 'Targets', [/^up/])
      await lists('service-discovery?pool=shop%2Fgood', 'Targets', [/^up/, /^dropped/])
      await lists('service-discovery?state=dropped&search=wrong', 'Targets', [/^dropped.*shop\/wrong/])
      await lists('service-discovery?state=active&search=__metrics_path__=/missing', 'Targets', [/^down/])
      await lists('targets?search=job="shop/good"', 'Targets', [/^up/])
      await open('targets?pool=gone')
      const job = page.getByRole('combobox', { name: 'Job' })
      await hasText(job, 'gone (no such job)')
      assert.equal(await job.inputValue(), 'gone')

      await lists('alerts?state=firing&state=pending', 'Rules', [/^firingLoud/, /^pendingWaiting/])
      await lists('alerts?search=quiet', 'Rules', [/^inactiveQuiet/])
      await lists('alerts?search=a="2"', 'Rules', [/^failingBroken/])
      await lists('rules?health=err', 'Rules', [/^failingBroken/])
      await lists('rules?health=ok', 'Rules', [/^firingLoud/, /^pendingWaiting/, /^inactiveQuiet/])
    })
  },
})

const prefixed: Check = {
  name: 'prometheus: below a path prefix, no request or link leaves it',
  run: async ({ page, open }) => {
    const outside: string[] = []
    // A reverse proxy that serves nothing but the prefix.
    await page.route('**', async (route) => {
      const url = new URL(route.request().url())
      if (!url.pathname.startsWith(`${PREFIX}/`)) outside.push(url.href)
      await route.fulfill({ response: await route.fetch({ url: url.href.replace(PREFIX, '') }) })
    })

    await open(`${PREFIX.slice(1)}/query?g0.expr=up&g0.tab=graph`)
    await hasText(page.getByRole('group', { name: 'Series' }), 'job=')
    for (const link of await page.getByRole('navigation', { name: 'Views' }).getByRole('link').all()) {
      await link.click()
      await isSettled(page)
      const paths = await page.locator('a').evaluateAll((all: HTMLAnchorElement[]) =>
        all.filter(({ origin }) => origin === location.origin).map(({ pathname }) => pathname),
      )
      outside.push(...paths.filter((path) => !path.startsWith(`${PREFIX}/`)))
    }
    await hasText(page.getByRole('main'), 'Connect to this node')
    assert.equal(new URL(page.url()).pathname, `${PREFIX}/`)
    assert.deepEqual(outside, [])
    await page.unrouteAll({ behavior: 'ignoreErrors' })
  },
}

const settings = (binary: string): Check => ({
  name: 'node: the configuration, the flags and the Alertmanagers are shown',
  look: { theme: 'dark', width: 1200 },
  run: async (user, world) => {
    const { page, open } = user
    const alertmanager = `127.0.0.1:${await freePort()}`
    const configuration = {
      global: { external_labels: { team: MARKUP } },
      alerting: { alertmanagers: [{ static_configs: [{ targets: [alertmanager] }] }] },
      scrape_configs: [{ job_name: 'guarded', basic_auth: { username: 'me', password: 'hush' } }],
    }
    await withNode(binary, page, configuration, async () => {
      await open('?view=node&part=config')
      const shown = page.getByRole('region', { name: 'Configuration' })
      await hasText(shown, MARKUP)
      await hasText(shown, '- job_name: guarded')
      await page.getByRole('button', { name: 'Copy' }).press('Enter')
      await hasText(page.getByRole('button'), 'Copied')
      const copied = await page.evaluate(() => navigator.clipboard.readText())
      assert.equal(copied, await shown.textContent())
      assert.doesNotMatch(copied, /hush|^ *#/m)
      await page.getByLabel('Explain each setting').press('Space')
      await hasText(shown, '# The directory in which')
      await page.getByLabel('Explain each setting').press('Space')
      await fitsPhoneAndDesk(user, world, 'node-config')

      await selectedTab(page).press('ArrowRight')
      const flags = page.getByRole('region', { name: 'Flags' }).getByRole('row')
      await hasText(flags, /^--storage\.tsdb\.path.*\/data$/)
      await fitsPhoneAndDesk(user, world, 'node-flags')
      await page.setViewportSize({ width: 390, height: 700 })
      await showsAllColumns(page)
      await page.getByLabel('Search flags').fill('lookback')
      await page.reload()
      await hasText(flags, /^--query\.lookback-delta5m/)
      assert.equal(await flags.filter({ hasText: 'storage.tsdb.path' }).count(), 0, searchOf(page))

      await selectedTab(page).press('ArrowRight')
      await hasText(page.getByRole('row'), `http://${alertmanager}/api/v2/alertsactive`)
      await showsAllColumns(page)
      await fitsPhoneAndDesk(user, world, 'node-alertmanagers')
    })
  },
})

export const prometheus = (binary: string): Check[] => [queries, newest, pages, filters(binary), prefixed, settings(binary)]
