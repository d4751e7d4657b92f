// Launches a browser and records violations: console errors, requests to other hosts, and script injection.
import { access, constants } from 'node:fs/promises'
import { delimiter, join } from 'node:path'
import { type Browser, type BrowserContext, chromium, type Page } from 'playwright-core'

/** The headless shell comes first: it renders like the full browser, with half the CPU time. */
const NAMES = ['chromium-headless-shell', 'chromium', 'chromium-browser', 'google-chrome', 'google-chrome-stable', 'chrome']
/** Longer than any response takes on a busy machine. */
const WAIT_MS_MAX = 20_000

/** The browser that `CHROMIUM` names, or the first one on the `PATH`. */
export async function findBrowser(): Promise<string> {
  const given = process.env.CHROMIUM
  const directories = (process.env.PATH ?? '').split(delimiter)
  const places = given ? [given] : NAMES.flatMap((name) => directories.map((directory) => join(directory, name)))
  for (const place of places) {
    const isThere = await access(place, constants.X_OK).then(
      () => true,
      () => false,
    )
    if (isThere) return place
  }
  throw new Error(
    given
      ? `CHROMIUM is ${given}, which cannot be run`
      : `no browser: none of ${NAMES.join(', ')} is on the PATH. Install Debian's package chromium, or set CHROMIUM`,
  )
}

export async function launch(): Promise<Browser> {
  return chromium.launch({ executablePath: await findBrowser(), args: ['--disable-background-networking'] })
}

export interface Appearance {
  theme: 'light' | 'dark'
  width: number
}

/** One window of one user. */
export interface Session {
  page: Page
  /** Opens the UI at a query string, as in `?view=node`. */
  open: (place: string) => Promise<void>
  /** The violations since the last call. */
  violations: () => string[]
  leave: () => Promise<void>
}

export async function visit(browser: Browser, url: string, { theme, width }: Appearance): Promise<Session> {
  const context = await browser.newContext({
    colorScheme: theme,
    viewport: { width, height: width < 600 ? 780 : 900 },
    permissions: ['clipboard-read', 'clipboard-write'],
  })
  context.setDefaultTimeout(WAIT_MS_MAX)
  const found = await listen(context, url)
  const page = await context.newPage()
  return {
    page,
    open: async (place) => {
      await page.goto(`${url}/${place}`)
    },
    violations: () => found.splice(0),
    leave: () => context.close(),
  }
}

async function listen(context: BrowserContext, url: string): Promise<string[]> {
  const found: string[] = []
  context.on('request', (request) => {
    const { protocol, origin } = new URL(request.url())
    if (protocol !== 'data:' && origin !== url) found.push(`a request to ${request.url()}`)
  })
  context.on('console', (message) => {
    // The console also logs 4xx responses; the tests check those themselves.
    const isResponse = message.text().startsWith('Failed to load resource: the server responded with a status of 4')
    if (['error', 'warning'].includes(message.type()) && !isResponse) found.push(`the console says: ${message.text()}`)
  })
  context.on('weberror', (error) => found.push(`an uncaught error: ${error.error().stack ?? ''}`))
  context.on('dialog', (dialog) => {
    found.push(`a dialog: ${dialog.message()}`)
    void dialog.dismiss()
  })
  // Written as text, since it runs in the page.
  await context.addInitScript(`
    addEventListener('securitypolicyviolation', (event) =>
      console.error('blocked by the policy: ' + event.violatedDirective + ' ' + event.blockedURI + ' ' + event.sample + ' at ' + event.sourceFile + ':' + event.lineNumber))
    addEventListener('DOMContentLoaded', () => new MutationObserver(() => {
      if (document.title === 'no') console.error('a label value was executed')
    }).observe(document.head, { subtree: true, childList: true, characterData: true }))
  `)
  return found
}
