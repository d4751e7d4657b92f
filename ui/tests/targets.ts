// The Targets view, from a node of its own that scrapes the shared one.
import assert from 'node:assert/strict'
import { hostname } from 'node:os'
import type { Page } from 'playwright-core'
import { copies, fits, hasText, isSettled, showsAllColumns } from './asserts.ts'
import type { Appearance } from './browser.ts'
import type { Check } from './main.ts'
import { withNode } from './server.ts'

const LOOKS: Appearance[] = [
  { theme: 'dark', width: 390 },
  { theme: 'light', width: 1200 },
]

const rowsOf = (page: Page) => page.getByRole('list', { name: 'Targets' }).getByRole('listitem')
const jobsOf = (page: Page) => page.getByRole('region', { name: 'Jobs' }).getByRole('row')

function jobsFor(node: string): object[] {
  const group = { targets: [new URL(node).host, 'unwanted:1', 'unwanted:2'], labels: { __team: '<b>shop</b>' } }
  const relabeling = [
    { source_labels: ['__team'], target_label: 'team' },
    { source_labels: ['__address__'], regex: 'unwanted.*', action: 'drop' },
    { regex: '__team', action: 'labeldrop' },
  ]
  const common = { scrape_interval: '1s', static_configs: [group], relabel_configs: relabeling }
  return [
    { ...common, job_name: 'federated', metrics_path: '/federate', params: { 'match[]': ['none'] } },
    { ...common, job_name: 'wrong', metrics_path: '/missing', keep_dropped_targets: 1 },
    { ...common, job_name: 'idle', static_configs: [{ targets: ['unwanted:3'] }] },
  ]
}

const listed = (binary: string, look: Appearance): Check => ({
  name: `targets: errors and labels before and after relabeling, at ${look.width} px`,
  look,
  run: (user, { node, picture }) =>
    withNode(binary, user.page, { scrape_configs: jobsFor(node) }, async () => {
      const { page, open } = user
      const rows = rowsOf(page)
      await Promise.all([page.waitForResponse(/status\/cluster/), open('?view=targets')])
      await hasText(rows, /^down.*team=.?<b>shop<\/b>.*HTTP status 404/)
      await page.getByRole('button', { name: /missing/ }).click()
      await hasText(rows, /before relabeling.*__team=/)
      await isSettled(page)
      assert.equal(await rows.filter({ hasText: 'owner' }).count(), 0, 'a standalone node names an owner')
      await fits(page)
      await copies(rows.getByText('job=wrong', { exact: true }).first(), 'job="wrong"')
      await picture(user, `targets-${look.width}`)

      await open('?view=targets&state=dropped&job=wrong')
      await hasText(rows, /^droppedunwanted:1/)
      await hasText(page.getByRole('status'), 'Only 1 of 2 dropped targets')
      await page.getByLabel('Job', { exact: true }).selectOption('federated')
      await hasText(rows, /^droppedunwanted:2/)
      assert.equal(await page.getByText('keep_dropped_targets').count(), 0)
      await hasText(page.getByRole('status'), 'Jobs without targets: idle (relabeling drops 1).')
    }),
})

const counted = (binary: string): Check => ({
  name: 'targets: the counts of a job lead to its targets, and a target to its page',
  look: { theme: 'light', width: 390 },
  run: ({ page, open }, { node }) =>
    withNode(binary, page, { scrape_configs: jobsFor(node) }, async () => {
      await open('?view=targets&search=nothing')
      const counts = ['JobUpDownDropped', 'wrong012', 'federated102', 'idle001']
      for (const row of counts) await hasText(jobsOf(page), row)
      assert.deepEqual(await jobsOf(page).allTextContents(), counts)
      await showsAllColumns(page)

      await page.getByTitle('wrong: down').press('Enter')
      await hasText(page.getByRole('tab', { selected: true }), '1 down')
      const link = rowsOf(page).getByRole('link', { name: 'Open' })
      assert.equal(await link.getAttribute('href'), `http://${hostname()}:${new URL(node).port}/missing`)
      assert.equal(await link.getAttribute('rel'), 'noopener noreferrer')

      await page.getByTitle('federated: dropped').press('Enter')
      await hasText(page.getByRole('tab', { selected: true }), '2 dropped')
      assert.equal(await link.count(), 0)
    }),
})

const unlinked = (binary: string): Check => ({
  name: 'targets: only a web address is a link',
  run: ({ page, open }, { node }) => {
    const group = { targets: [new URL(node).host], labels: { __scheme__: 'javascript' } }
    const jobs = [{ job_name: 'script', static_configs: [group] }]
    return withNode(binary, page, { scrape_configs: jobs }, async () => {
      await open('?view=targets')
      await hasText(rowsOf(page), 'javascript://')
      assert.deepEqual(await rowsOf(page).getByRole('link').allTextContents(), ['Graph'])
    })
  },
})

const relabeled = (binary: string, look: Appearance): Check => ({
  name: `targets: the relabeling steps of a kept and a dropped target, at ${look.width} px`,
  look,
  run: (user, { node, picture }) =>
    withNode(binary, user.page, { scrape_configs: jobsFor(node) }, async () => {
      const { page, open } = user
      const steps = page.getByRole('list', { name: 'Relabeling steps' }).getByRole('listitem')
      const replace = 'replace source_labels: [__team], target_label: teamreads __team=<b>shop</b>sets team=<b>shop</b>'
      const drop = "drop source_labels: [__address__], regex: 'unwanted.*'reads __address__="

      await open('?view=targets&job=federated&state=up,dropped')
      await page.getByRole('button', { name: /federate\?/ }).press('Enter')
      await hasText(steps, 'labeldrop')
      assert.deepEqual(await steps.allTextContents(), [
        replace,
        `${drop}${new URL(node).host}changes nothing`,
        "labeldrop regex: '__team'removes __team=<b>shop</b>",
      ])
      await fits(page)
      await picture(user, `targets-kept-${look.width}`)

      await page.getByRole('button', { name: 'unwanted:2' }).press('Enter')
      await page.reload()
      await hasText(rowsOf(page), '1 later rule is not reached.')
      assert.deepEqual(await steps.allTextContents(), [replace, `${drop}unwanted:2drops the target`])
      await fits(page)
      await picture(user, `targets-dropped-${look.width}`)
    }),
})

const many = (binary: string): Check => ({
  name: 'targets: 5,000 are all counted and searched, and few are rendered',
  run: (user, { node, picture }) => {
    const { page, open } = user
    const jobs = Array.from({ length: 50 }, (_, job) => ({
      job_name: `job${job}`,
      scrape_interval: '1d',
      static_configs: Array.from({ length: 100 }, (_, pod) => ({
        targets: [new URL(node).host],
        labels: { pod: `pod-${job}-${pod}` },
      })),
    }))
    return withNode(binary, page, { scrape_configs: jobs }, async () => {
      await open('?view=targets')
      await hasText(page.getByRole('tab', { selected: true }), /^5.?000 targets/)
      assert.equal(await rowsOf(page).count(), 100)
      await hasText(page.getByRole('button'), '8 of 50 rows')
      await picture(user, 'targets-many')

      await page.getByLabel('Search targets').pressSequentially('pod-49-99')
      await hasText(page.getByRole('tab', { selected: true }), /^1 target$/)
      await hasText(rowsOf(page), 'pod=pod-49-99')
    })
  },
})

export const targets = (binary: string): Check[] => [
  ...LOOKS.flatMap((look) => [listed(binary, look), relabeled(binary, look)]),
  counted(binary),
  unlinked(binary),
  many(binary),
]
