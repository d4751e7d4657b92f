// Assertions about the browser page. They wait for their condition, and report what was found instead.
import assert from 'node:assert/strict'
import type { Locator, Page } from 'playwright-core'
import type { Session } from './browser.ts'
import type { TestContext } from './main.ts'

/** Waits until a part of the page has this text. */
export async function hasText(part: Locator, text: string | RegExp): Promise<void> {
  try {
    await part.filter({ hasText: text }).first().waitFor()
  } catch {
    const there = await part.allInnerTexts()
    assert.fail(`expected ${String(text)}, found ${there.length === 0 ? 'nothing' : there.join('\n')}`)
  }
}

/** Waits until no request is pending. */
export async function isSettled(page: Page): Promise<void> {
  await page.waitForFunction(() => document.querySelector('main') && !document.querySelector('[aria-busy=true]'))
}

/** The decoded query string of the current URL. */
export function searchOf(page: Page): string {
  return decodeURIComponent(new URL(page.url()).search.replaceAll('+', ' '))
}

/** Asserts that the page does not scroll sideways: wide elements must scroll by themselves. */
export async function fits(page: Page): Promise<void> {
  const wide = await page.evaluate(() => {
    const width = document.documentElement.clientWidth
    if (document.documentElement.scrollWidth <= width) return []
    const parts = [...document.querySelectorAll('body *')].filter(
      (part) => part.getBoundingClientRect().right > width + 1,
    )
    return parts.map((part) => `${part.tagName} ${part.className} ${part.textContent.slice(0, 50)}`)
  })
  assert.deepEqual(wide.slice(0, 3), [], 'parts are wider than the window')
}

/** Asserts that the page fits at two widths, with a screenshot of each. */
export async function fitsPhoneAndDesk(user: Session, { picture }: TestContext, name: string): Promise<void> {
  for (const width of [390, 1200]) {
    await user.page.setViewportSize({ width, height: 700 })
    await isSettled(user.page)
    // A graph follows the new width some frames later.
    await user.page.evaluate(async () => {
      for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame)
    })
    await fits(user.page)
    await picture(user, `${name}-${width}`)
  }
}

/** Asserts that no growing field and no name in a table is squeezed to a few characters. */
export async function isReadable(page: Page): Promise<void> {
  const narrow = await page.locator('input.grow, td .mono').evaluateAll((all) =>
    all.filter((one) => one.clientWidth < 150).map((one) => `${one.tagName} ${one.textContent.slice(0, 50)}`),
  )
  assert.deepEqual(narrow.slice(0, 3), [], 'elements are narrower than 150 px')
}

/** Asserts that every column of every table, trace, histogram and text chart is in sight without scrolling. */
export async function showsAllColumns(page: Page): Promise<void> {
  const cut = await page.locator('.scroll, .trace, .buckets, .text-chart').evaluateAll((all) =>
    all.filter((one) => one.scrollWidth > one.clientWidth + 1).map((one) => one.textContent.slice(0, 80)),
  )
  assert.deepEqual(cut, [], `tables are cut off at ${searchOf(page)}`)
}

/** Clicks a label, and asserts what that copies. */
export async function copies(label: Locator, text: string): Promise<void> {
  await label.click()
  await hasText(label.page().locator('.toast'), `Copied ${text}`)
  assert.equal(await label.page().evaluate(() => navigator.clipboard.readText()), text)
}

/** Waits until the top of an element is in the window. */
export async function isInSight(part: Locator): Promise<void> {
  await part.page().waitForFunction((element) => {
    const { top } = element.getBoundingClientRect()
    return top >= 0 && top < innerHeight
  }, await part.evaluateHandle((element) => element))
}
