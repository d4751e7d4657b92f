// The menu, the shortcuts, the tabs of the Node view, and the namespace that carries over between views.
import assert from 'node:assert/strict'
import { fits, fitsPhoneAndDesk, hasText, searchOf } from './asserts.ts'
import type { Check } from './main.ts'

/** WCAG's smallest target for a finger, and the least space that keeps two words apart. */
const TARGET_PX_MIN = 24
const GAP_PX_MIN = 8

export const navigation: Check[] = [
  {
    name: 'navigation: every view is in reach from 360 px on',
    run: async (user, { picture }) => {
      const { page, open } = user
      await open('')
      const links = page.getByRole('navigation', { name: 'Views' }).getByRole('link')
      await hasText(links, 'Docs')
      for (const width of [720, 620, 390, 360]) {
        await page.setViewportSize({ width, height: 400 })
        await fits(page)
        for (const link of await links.all()) {
          const { size, gap } = await link.evaluate((element) => {
            const text = new Range()
            text.selectNodeContents(element)
            const box = element.getBoundingClientRect()
            return { size: Math.min(box.width, box.height), gap: box.width - text.getBoundingClientRect().width }
          })
          assert(size >= TARGET_PX_MIN && gap >= GAP_PX_MIN, `at ${width} px, a link has ${size} px and a gap of ${gap}`)
        }
      }
      await picture(user, 'navigation-360')

      await open('?view=cluster')
      await page.waitForFunction(() => {
        const right = (selector: string) => document.querySelector(selector)?.getBoundingClientRect().right ?? NaN
        return right('nav [aria-current]') <= right('nav')
      })
      await links.first().click()
      await page.getByRole('textbox', { name: 'Expression 1' }).waitFor()
    },
  },
  {
    name: 'navigation: the list of shortcuts opens by button and by key, and closes',
    run: async (user, world) => {
      const { page, open } = user
      const list = page.getByRole('dialog', { name: 'Keyboard shortcuts' })
      const button = page.getByRole('button', { name: 'Keyboard shortcuts' })
      const isClosed = () => page.locator('dialog').waitFor({ state: 'detached' })
      await open('?g0.expr=up&g0.tab=graph')
      await button.click()
      await hasText(list, 'Shift + EnterInsert a new line')
      await fitsPhoneAndDesk(user, world, 'shortcuts')
      await page.keyboard.press('Escape')
      await isClosed()
      assert(await button.evaluate((element) => element === document.activeElement), 'the focus did not return')

      await page.keyboard.press('?')
      await list.getByRole('button', { name: 'Close' }).click()
      await isClosed()
      await page.keyboard.press('?')
      await list.getByRole('heading').first().click()
      assert(await list.isVisible())
      await page.mouse.click(5, 5)
      await isClosed()
    },
  },
  {
    name: 'navigation: the shortcuts lead to a field, and edit an expression',
    run: async ({ page, open }) => {
      const { keyboard } = page
      await open('?view=docs')
      await page.getByRole('searchbox').waitFor()
      await keyboard.type('/a/?')
      await page.waitForURL((url) => url.searchParams.get('search') === 'a/?')

      const editor = page.getByRole('textbox', { name: 'Expression 1' })
      await open('?g0.expr=up')
      await hasText(editor, 'up')
      await keyboard.press('/')
      await keyboard.press('Control+/')
      await hasText(editor, /^# up$/)
      await keyboard.press('Control+z')
      await hasText(editor, /^up$/)
      await keyboard.press('End')
      await keyboard.press('Shift+Enter')
      await keyboard.type('/up #?')
      await keyboard.press('Control+Enter')
      await page.waitForURL((url) => url.searchParams.get('g0.expr')?.replace(/\n */, '\n') === 'up\n/up #?')
      assert.equal(await page.getByRole('dialog').count(), 0)

      await open('?g0.expr=node_lo')
      await hasText(editor, 'node_lo')
      await keyboard.press('/')
      await keyboard.press('End')
      await keyboard.press('Control+Space')
      await hasText(page.getByRole('listbox').getByRole('option'), 'node_load1')
    },
  },
  {
    name: 'navigation: each tab of the Node view has an address',
    run: async (user, world) => {
      const { page, open } = user
      await open('?view=node')
      for (const name of ['Queries', 'Relabeling', 'Downsampling', 'Status']) {
        await page.getByRole('tab', { name, exact: true }).click()
        await page.reload()
        await hasText(page.getByRole('tab', { selected: true }), name)
        await hasText(page.getByRole('main'), 'No backups are scheduled')
        await fitsPhoneAndDesk(user, world, `node-${name.toLowerCase()}`)
      }
    },
  },
  {
    name: 'navigation: the selected namespace applies to Query and Explore',
    run: async ({ page, open }, { node }) => {
      const headers = { 'M3-Metrics-Type': 'aggregated', 'M3-Storage-Policy': '5m:2y' }
      const body = `only_rolled_up 42 ${Date.now() - 120_000}\n`
      const written = await fetch(`${node}/api/v1/import/prometheus`, { method: 'POST', headers, body })
      assert(written.ok, await written.text())

      const main = page.getByRole('main')
      const selector = page.getByRole('combobox', { name: 'Namespace' })
      await open('?g0.expr=only_rolled_up&g0.tab=0&scope.storage=raw')
      await hasText(main, 'No series has samples')
      await selector.selectOption({ label: 'years (5m:2y)' })
      await hasText(page.getByRole('group', { name: 'Series' }), '42')
      await page.getByRole('tab', { name: 'Table' }).click()
      await hasText(page.getByRole('cell'), /^42$/)

      await page.getByRole('link', { name: 'Explore' }).click()
      await page.getByLabel('Search metrics').fill('only_rolled')
      await hasText(page.getByRole('listitem'), /only_rolled_up.*1 series/)
      await selector.selectOption('')
      await page.getByRole('link', { name: 'Query', exact: true }).click()
      assert.doesNotMatch(searchOf(page), /scope/)
    },
  },
]
