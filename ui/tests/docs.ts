// The Docs view: the manual in the binary, and the links to it.
import assert from 'node:assert/strict'
import { readdir } from 'node:fs/promises'
import { TOPICS } from '../src/docs/topics.ts'
import { fits, fitsPhoneAndDesk, hasText, isInSight, isSettled, searchOf, showsAllColumns } from './asserts.ts'
import type { Check } from './main.ts'

/** Its longest line has 60 characters, the most that fit on a phone. */
const CHART = `CPU per sample, less is better
first    ███▌                                         1.1 µs
second   ██████████████████████████████████████████  13.0 µs
third    ▏                                            0.1 µs`

export const docs: Check[] = [
  {
    name: 'docs: the menu leads to the manual, and its first page to all others',
    run: async ({ page, open }) => {
      await open('')
      await page.getByRole('navigation').getByRole('link', { name: 'Docs' }).click()
      const article = page.getByRole('article')
      await hasText(article.getByRole('heading', { level: 1 }), 'Manual')
      await hasText(article, `${new URL(page.url()).origin}/api/v1/prom/remote/write`)
      assert.doesNotMatch(await article.innerText(), /cargo/)
      const links = await article.locator('a[href^="?"]').evaluateAll((all) => all.map((a) => a.getAttribute('href')))
      const files = (await readdir('../docs')).filter((file) => file.endsWith('.md'))
      for (const name of [...files.map((file) => file.slice(0, -3)), 'README', 'CHANGELOG', 'benchmarks']) {
        assert(links.includes(`?view=docs&page=${name}`), `the first page has no link to ${name}`)
      }

      for (const link of new Set(links)) {
        await open(link ?? '')
        await article.getByRole('heading', { level: 1 }).waitFor()
        const prose = await article.locator('p').allInnerTexts()
        assert.doesNotMatch(prose.join('\n'), /```|\|---|\]\(\S+\.md/, `unrendered Markdown at ${link ?? ''}`)
        assert.doesNotMatch(await article.innerText(), /<br>/)
        const section = new URLSearchParams(link ?? '').get('section')
        if (section !== null) await isInSight(page.locator(`#docs-${section}`))
        for (const width of [390, 1200]) {
          await page.setViewportSize({ width, height: 900 })
          await fits(page)
          await showsAllColumns(page)
        }
      }
    },
  },
  {
    name: 'docs: every link from a view leads to a heading of the manual',
    run: async ({ page, open }) => {
      await open('?view=node')
      await page.getByRole('contentinfo').getByRole('link', { name: 'Downsampling' }).click()
      assert.equal(searchOf(page), '?view=docs&page=downsampling')
      for (const target of Object.values(TOPICS)) {
        const [name = '', section = ''] = target.split('#')
        await open(`?view=docs&page=${name}&section=${section}`)
        await isSettled(page)
        const heading = page.locator(section === '' ? 'article h1' : `#docs-${section}`)
        assert.equal(await heading.count(), 1, `the manual has no ${target}`)
      }
    },
  },
  {
    name: 'docs: a search leads to the row of a setting, and the history leads back',
    run: async ({ page, open }) => {
      await open('?view=docs&page=api')
      const field = page.getByRole('searchbox')
      await field.pressSequentially('querycache')
      await hasText(page.locator('mark'), 'queryCache')
      await page.getByRole('link', { name: /^Configuration.* › / }).first().click()
      await hasText(page.locator('tr.found'), 'memory.queryCache')
      await isInSight(page.locator('tr.found'))

      await page.goBack()
      await hasText(page.locator('mark'), 'queryCache')
      await field.fill('tsbs')
      await page.locator('article a[href*="page=benchmarks"]').first().waitFor()
      await field.fill('<b>([nowhere')
      await hasText(page.getByRole('status'), 'No section')
      await page.goBack()
      assert.equal(searchOf(page), '?view=docs&page=api')
    },
  },
  {
    name: 'docs: a bar chart of block characters fits on a phone, with its columns aligned',
    run: async (user, world) => {
      const { page, open } = user
      const body = ['# Benchmarks', '```text', CHART, '```'].join('\n')
      await page.route('**/benchmarks.md', (route) => route.fulfill({ body }))
      await open('?view=docs&page=benchmarks')
      assert.equal(await page.locator('pre').textContent(), CHART)
      await fitsPhoneAndDesk(user, world, 'docs-chart')

      await page.setViewportSize({ width: 390, height: 700 })
      await showsAllColumns(page)
      // The text after a bar ends with its line.
      const ends = await page.locator('.text-bar').evaluateAll((bars) =>
        bars.map((bar) => {
          const rest = new Range()
          rest.selectNode(bar.nextSibling ?? bar)
          return rest.getClientRects()[0]?.right ?? NaN
        }),
      )
      assert(ends.length === 3 && Math.max(...ends) - Math.min(...ends) < 1, `the lines end at ${ends.join(', ')} px`)
    },
  },
  {
    name: 'docs: the table of contents has every heading, and scrolls to it',
    run: async ({ page, open }) => {
      await open('?view=docs&page=api')
      await isSettled(page)
      const links = page.getByRole('navigation', { name: 'On this page' }).getByRole('link')
      const headings = page.locator('article :is(h2, h3, h4)')
      assert.deepEqual(await links.allInnerTexts(), await headings.allInnerTexts())

      // The second click does not change the URL.
      for (let click = 0; click < 2; click++) {
        await page.evaluate(() => scrollTo(0, 0))
        await links.last().click()
        await isInSight(headings.last())
      }
      assert.match(searchOf(page), /page=api&section=/)
    },
  },
]
