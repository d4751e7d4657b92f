// The Targets view, from a node of its own that scrapes the shared one.
import assert from 'node:assert/strict'
import { fits, hasText } from './asserts'
import type { Check } from './main'
import { withNode } from './server'

export const targets = (binary: string): Check[] =>
  [390, 1200].map((width) => ({
    name: `targets: errors, owners and labels before and after relabeling, at ${width} px`,
    look: { theme: 'light', width },
    run: async (user, { node, picture }) => {
      const { page, open } = user
      const group = { targets: [new URL(node).host, 'unwanted:1', 'unwanted:2'], labels: { __team: '<b>shop</b>' } }
      const relabeling = [
        { source_labels: ['__address__'], regex: 'unwanted.*', action: 'drop' },
        { source_labels: ['__team'], target_label: 'team' },
      ]
      const common = { scrape_interval: '1s', static_configs: [group], relabel_configs: relabeling }
      const jobs = [
        { ...common, job_name: 'federated', metrics_path: '/federate', params: { 'match[]': ['none'] } },
        { ...common, job_name: 'wrong', metrics_path: '/missing', keep_dropped_targets: 1 },
        { ...common, job_name: 'idle', static_configs: [{ targets: ['unwanted:3'] }] },
      ]

      await withNode(binary, page, { scrape_configs: jobs }, async () => {
        await open('?view=targets')
        const rows = page.getByRole('list', { name: 'Targets' }).getByRole('listitem')
        await hasText(rows, /^down.*owner m3db_local.*team=.?<b>shop<\/b>.*HTTP status 404/)
        await page.getByRole('button', { name: /missing/ }).click()
        await hasText(rows, /before relabeling.*__team=/)
        await fits(page)
        await picture(user, `targets-${width}`)

        await open('?view=targets&state=dropped&job=wrong')
        await hasText(rows, /^unwanted:1/)
        await hasText(page.getByRole('status'), 'Only 1 of 2 dropped targets')
        await page.getByLabel('Job').selectOption('federated')
        await hasText(rows, /^unwanted:2/)
        assert.equal(await page.getByText('keep_dropped_targets').count(), 0)
        await hasText(page.getByRole('status'), 'Jobs without targets: idle (relabeling drops 1).')
      })
    },
  }))
