// The Tenants view, from nodes of its own, and from a given response for the largest list.
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { quote } from '../src/explore/selector.ts'
import { fits, fitsPhoneAndDesk, hasText, isReadable, isSettled, showsAllColumns } from './asserts.ts'
import type { Session } from './browser.ts'
import { HOSTILE } from './data.ts'
import type { Check, TestContext } from './main.ts'
import { withNode } from './server.ts'

/** A node polls the usage of tenants every five seconds. */
const USAGE_MS_MAX = 30_000
const ODD = HOSTILE.image + HOSTILE.quotes
const LIMITS = {
  defaults: { max_global_series_per_user: 100, ingestion_rate: 5000, max_query_memory_bytes: '1GiB' },
  overrides: { shop: { max_total_query_length: '30d', max_fetched_series_per_query: 60 }, trial: { enforce: false } },
}

const rowsOf = (page: Page, name: string) => page.getByRole('region', { name, exact: true }).locator('tbody tr')
const login = (user: string) => ({ Authorization: `Bearer ${user}` })
const tokens = (user: string) => [`sha256:${createHash('sha256').update(user).digest('hex')}`]

async function fillTenants(url: string): Promise<void> {
  const headers = login('operator')
  const write = async (team: string, metric: string, length: number) => {
    const line = (id: number) => `{${quote(metric)},team=${quote(team)},code="${id % 2}",user_id="${id}"} 1 ${Date.now() - 60_000}\n`
    const body = Array.from({ length }, (_, id) => line(id)).join('')
    return (await fetch(`${url}/api/v1/import/prometheus`, { method: 'POST', headers, body })).ok
  }
  assert(await write('shop', 'orders_total', 90))
  assert(await write('shop', 'up', 10))
  assert(!(await write('shop', 'rejected', 7)))
  assert(await write(ODD, HOSTILE.script, 85))
  assert(await write(HOSTILE.long, 'up', 2))
  assert(await write('', 'up', 3))
  assert(await write('trial', 'up', 41))

  const deadline = Date.now() + USAGE_MS_MAX
  for (;;) {
    const text = await (await fetch(`${url}/api/v1/status/tenants`, { headers })).text()
    if ([41, 7].every((figure) => text.includes(`"max_global_series_per_user":${figure}`))) return
    assert(Date.now() < deadline, text)
    await new Promise((resolve) => setTimeout(resolve, 500))
  }
}

/** Runs `check` as `user` at a node with five tenants. It gets the node's URL and the path of its overrides file. */
async function withTenants(binary: string, page: Page, user: string, check: (url: string, file: string) => Promise<void>) {
  const directory = await mkdtemp(join(tmpdir(), 'm3ring-tenants-'))
  const file = join(directory, 'tenants.yml')
  const configFile = join(directory, 'web.yml')
  const users = {
    operator: { rights: ['read', 'write'], tokens: tokens('operator') },
    shop: { rights: ['read'], tokens: tokens('shop'), labels: { team: 'shop' } },
  }
  try {
    await writeFile(file, JSON.stringify(LIMITS))
    await writeFile(configFile, JSON.stringify({ users }))
    await page.setExtraHTTPHeaders(login(user))
    await withNode(binary, page, { tenants: { label: 'team', file }, web: { configFile } }, async (_, url) => {
      await fillTenants(url)
      await check(url, file)
    })
  } finally {
    await rm(directory, { recursive: true })
  }
}

/** Checks the layout in both themes, on a phone and on a desk. */
async function looksRight(user: Session, { picture }: TestContext, name: string): Promise<void> {
  await isSettled(user.page)
  for (const width of [360, 1280]) {
    await user.page.setViewportSize({ width, height: 700 })
    for (const colorScheme of ['dark', 'light'] as const) {
      await user.page.emulateMedia({ colorScheme })
      await fits(user.page)
      await isReadable(user.page)
      await picture(user, `${name}-${width}-${colorScheme}`)
    }
  }
}

const asOperator = (binary: string): Check => ({
  name: 'tenants: an operator sees who is at a limit, the label that causes it, and a bad file',
  run: (user, world) =>
    withTenants(binary, user.page, 'operator', async (_, file) => {
      const { page, open } = user
      const main = page.getByRole('main')
      await open('?view=tenants')
      await hasText(main, '5 tenants by the label team, which X-Scope-OrgID sets: 1 at a limit, 1 near one')
      await hasText(rowsOf(page, 'Tenants').first(), /shop\s*Active series\s*100 %\s*7/)
      await hasText(rowsOf(page, 'Tenants'), /trial\s*not enforced/)
      await looksRight(user, world, 'tenants')

      await page.getByRole('link', { name: ODD }).click()
      await hasText(rowsOf(page, 'Largest metrics'), HOSTILE.script)
      await hasText(rowsOf(page, 'Labels').first(), /user_id\s*85/)
      await page.getByRole('link', { name: 'user_id' }).click()
      await page.getByRole('tab', { name: 'Table' }).click()
      await hasText(main.getByRole('cell'), /^85$/)

      await open('?view=tenants&tenant=anonymous')
      await hasText(rowsOf(page, 'Labels').first(), /user_id\s*3$/)

      await open('?view=tenants&tenant=trial')
      await hasText(page.getByRole('status'), 'only counted')
      await writeFile(file, 'defaults: {ingestion_rat: 1}')
      await hasText(page.getByRole('status'), 'unknown key ingestion_rat')
    }),
})

const asTenant = (binary: string): Check => ({
  name: 'tenants: a restricted user sees its own limits and metrics, and no others',
  run: (user, world) =>
    withTenants(binary, user.page, 'shop', async (url) => {
      const { page, open } = user
      assert((await fetch(`${url}/?view=tenants`, { headers: { ...login('shop'), Accept: 'text/html' } })).ok)
      await open('?view=tenants')
      await hasText(rowsOf(page, 'Limits'), /max_global_series_per_user\s*100\s*100\s*100 %\s*7 samples/)
      await hasText(rowsOf(page, 'Limits'), /max_total_query_length\s*–\s*30 d/)
      // The metric has more series than the tenant may fetch.
      await hasText(rowsOf(page, 'Labels').first(), /user_id\s*90/)
      await looksRight(user, world, 'tenant')
      await page.setViewportSize({ width: 360, height: 700 })
      await showsAllColumns(page)

      await page.getByRole('link', { name: 'up', exact: true }).click()
      await hasText(rowsOf(page, 'Labels').first(), /user_id\s*10/)

      await open('?view=tenants&tenant=trial')
      await hasText(page.getByRole('alert'), 'its own tenant')

      for (const link of ['config', 'flags']) {
        await open(link)
        await hasText(page.getByRole('status'), 'This view covers all tenants')
      }
    }),
})

const selected = (binary: string): Check => ({
  name: 'tenants: an operator selects whose series Query and Explore read',
  run: (user, world) =>
    withTenants(binary, user.page, 'operator', async () => {
      const { page, open } = user
      const selector = page.getByRole('combobox', { name: 'Tenant' })
      await open('?g0.expr=count({code!=""})')
      for (const [label, series] of Object.entries({ all: 231, anonymous: 3, [ODD]: 85, trial: 41 })) {
        await selector.selectOption({ label })
        await hasText(page.getByRole('cell'), new RegExp(`^${series}$`))
      }
      await page.getByRole('tab', { name: 'Graph' }).click()
      await page.reload()
      await hasText(page.getByRole('group', { name: 'Series' }), /41$/)
      await fitsPhoneAndDesk(user, world, 'selectors')

      await page.getByRole('link', { name: 'Explore' }).click()
      await hasText(page.getByRole('main'), /1 metric\s*up.*41 series/)
      await open('?view=tenants&tenant=shop')
      await hasText(rowsOf(page, 'Labels'), 'user_id')
      await fitsPhoneAndDesk(user, world, 'tenant')
      await page.getByRole('link', { name: 'Cardinality of this tenant' }).click()
      await hasText(page.locator('.summary'), /^100 series/)
      await open('?view=node')
      await hasText(rowsOf(page, 'Rejected writes'), /^limit exceeded/)
    }),
})

const drafts = (binary: string): Check => ({
  name: 'tenants: another scope keeps what is typed, and discards the results',
  run: (user, world) =>
    withTenants(binary, user.page, 'operator', async () => {
      const { page, open } = user
      const tenant = page.getByRole('combobox', { name: 'Tenant' })
      const editor = page.getByRole('textbox', { name: 'Expression 1' })
      await open('?g0.expr=count({code!=""})&scope.storage=raw')
      await hasText(page.getByRole('cell'), /^231$/)
      // `fill` selects through the DOM, and the editor may restore its own selection before the text arrives.
      await editor.press('ControlOrMeta+a')
      await page.keyboard.insertText('up + 1')
      await page.getByRole('combobox', { name: 'Namespace' }).selectOption('')
      await tenant.selectOption({ label: 'trial' })
      await hasText(page.getByRole('cell'), /^41$/)
      assert.equal(await editor.innerText(), 'up + 1')
      await fitsPhoneAndDesk(user, world, 'draft')

      // Without a response, the last tenant's result must not pass for this one's.
      await page.route('**/api/v1/query', () => undefined)
      await tenant.selectOption({ label: 'shop' })
      await page.getByRole('cell').first().waitFor({ state: 'detached' })

      await open('?view=explore&part=series')
      await hasText(page.getByRole('tablist'), 'Unused metrics')
      await page.getByLabel('Selector').fill('{code="1"}')
      await tenant.selectOption({ label: 'trial' })
      await hasText(page.locator('.summary'), /^41 series/)
      assert.equal(await page.getByLabel('Selector').inputValue(), '{code="1"}')
      await hasText(page.getByRole('tablist'), /^MetricsCardinality$/)
      await open('?view=explore&scope.storage=raw')
      await hasText(page.getByRole('tablist'), /^MetricsCardinality$/)
    }),
})

const ownHistory = (binary: string): Check => ({
  name: 'tenants: the header names the user, and the history of a browser is for each user',
  run: (user) =>
    withTenants(binary, user.page, 'operator', async () => {
      const { page, open } = user
      const historyAfter = async (name: string, expr: string) => {
        await page.setExtraHTTPHeaders(login(name))
        await open('?')
        await hasText(page.getByRole('banner').getByTitle(/^Logged in as/), name)
        const editor = page.getByRole('textbox', { name: 'Expression 1' })
        await editor.fill(expr)
        await page.getByRole('button', { name: 'Run', exact: true }).click()
        await page.getByRole('button', { name: 'Query history' }).click()
        await page.getByRole('button', { name: expr }).waitFor()
        return page.getByRole('main').innerText()
      }
      await historyAfter('operator', 'secret_of_operator')
      assert.doesNotMatch(await historyAfter('shop', 'secret_of_shop'), /secret_of_operator/)
      const again = await historyAfter('operator', 'another')
      assert.match(again, /secret_of_operator/)
      assert.doesNotMatch(again, /secret_of_shop/)
    }),
})

const ownViews = (binary: string): Check => ({
  name: 'tenants: a restricted user gets its own cardinality, and only views that it can use',
  run: (user, world) =>
    withTenants(binary, user.page, 'shop', async () => {
      const { page, open } = user
      await open('?view=node')
      await hasText(page.getByRole('navigation'), /^QueryExploreAlertsRulesTenantsDocs$/)
      await fitsPhoneAndDesk(user, world, 'node-as-tenant')
      await page.getByRole('status').getByRole('link', { name: 'cardinality' }).click()
      await hasText(page.locator('.summary'), /^100 series/)
      await hasText(page.getByRole('tablist'), /^MetricsCardinality$/)
      await page.getByRole('link', { name: 'team', exact: true }).first().click()
      await hasText(rowsOf(page, 'Values of team'), /^shop/)
      assert.equal(await rowsOf(page, 'Values of team').count(), 1)
      await fitsPhoneAndDesk(user, world, 'cardinality-as-tenant')

      await open('?view=explore&part=series&scope.tenant=team=trial')
      await hasText(page.locator('.summary'), /^0 series/)
    }),
})

const many: Check = {
  name: 'tenants: 10,000 can be sorted, filtered and searched',
  run: async ({ page, open }) => {
    const tenants = Array.from({ length: 10_000 }, (_, at) => ({
      ...{ tenant: `team-${at}`, enforced: true, activeSeries: at, samplesPerSecond: 1, storedBytes: 10_000 - at },
      ...{ limits: { max_global_series_per_user: 9999 }, usage: { max_global_series_per_user: at } },
      ...{ querySeconds: 0, exceeded: at === 77 ? { ingestion_rate: 5 } : {}, largestMetrics: [], notes: [] },
    }))
    const data = { enabled: true, label: 'team', defaults: {}, warnings: ['the figures of node b are missing'], tenants }
    await page.route(/\/status\/tenants/, (route) => route.fulfill({ json: { data } }))
    const first = rowsOf(page, 'Tenants').first().getByRole('link')

    await open('?view=tenants')
    await hasText(page.getByRole('main'), /node b are missing.*1 at a limit, 1,999 near one.*200 of 10000 rows/)
    await hasText(first, /^team-9999$/)
    await page.getByRole('button', { name: 'Stored' }).click()
    await hasText(first, /^team-0$/)

    await page.getByLabel('Show').selectOption('exceeded')
    await hasText(first, /^team-77$/)
    await page.getByLabel('Show').selectOption('near')
    await hasText(first, /^team-8000$/)
    await page.getByLabel('Search tenants').pressSequentially('TEAM 8765')
    await page.reload()
    await hasText(first, /^team-8765$/)
    assert.equal(await rowsOf(page, 'Tenants').count(), 1)
    await page.getByLabel('Search tenants').fill('team="team-8766"')
    await hasText(first, /^team-8766$/)
  },
}

export const tenants = (binary: string): Check[] => [
  ...[asOperator, asTenant, selected, drafts, ownHistory, ownViews].map((check) => check(binary)),
  many,
]
