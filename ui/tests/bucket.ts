// The bucket in the Node view and in query traces. The test's node has none, so its responses are replaced.
import assert from 'node:assert/strict'
import type { BucketStatus, Claim } from '../src/api/bucket.ts'
import { fitsPhoneAndDesk, hasText, showsAllColumns } from './asserts.ts'
import type { Session } from './browser.ts'
import type { Check } from './main.ts'

const GIB = 2 ** 30
const STORE = '5e0c7a41d9b3462f8a17c6e2f04b9d38'

function claim(digits: string, kind: Claim['kind'], name: string, ageSeconds: number, stale = false): Claim {
  const holder = digits.repeat(16)
  return { key: `${STORE}/claims/${holder}/000000000412-9f31c07be2a4d658`, holder, kind, name, objects: 52, ageSeconds, stale }
}

/** It had no objects yet at the last garbage collection. */
const OWN = { ...claim('a1', 'replica', 'm3ring-0', 600), objects: 0 }
const LOST = claim('c3', 'replica', '<b>lost</b>', 9 * 86_400, true)

const WELL: BucketStatus = {
  state: 'active',
  url: 's3://metrics/m3ring',
  store: STORE,
  directory: 'a1'.repeat(16),
  problems: [],
  backlogSeconds: 0,
  cacheBytes: 3 * GIB,
  cacheLimitBytes: 10 * GIB,
  namespaces: [{ name: 'default', localBytes: 40 * GIB, stubBytes: GIB, bucketBytes: 900 * GIB, objects: 52 }],
  missingObjects: [],
  claims: [],
  collectedSecondsAgo: null,
}

const ILL: BucketStatus = {
  ...WELL,
  problems: ['cannot upload: 403 AccessDenied'],
  backlogSeconds: 2 * 86_400,
  missingObjects: [
    { key: `${STORE}/objects/${'7d'.repeat(16)}`, namespace: 'default', from: '2026-03-05T00:00:00Z', to: '2026-03-19T00:00:00Z' },
  ],
  claims: [OWN, claim('b2', 'backup', 's3://backups/m3ring-0', 20 * 86_400), LOST],
  collectedSecondsAgo: 7200,
}

const panelOf = ({ page }: Session) => page.getByRole('region', { name: 'Object storage' })

async function show(user: Session, data: BucketStatus) {
  await user.page.route('**/status/bucket', (route) => route.fulfill({ json: { data } }))
  await user.open('?view=node&part=bucket')
  return panelOf(user)
}

export const bucket: Check[] = [
  {
    name: 'bucket: a node without one says how to get one',
    run: async (user) => {
      await user.open('?view=node&part=bucket')
      await hasText(panelOf(user), /no bucket.*--bucket s3:/)
    },
  },
  {
    name: 'bucket: bytes by place, and no warning while all is well',
    run: async (user, { picture }) => {
      const panel = await show(user, WELL)
      await hasText(panel, /active.*s3:\/\/metrics\/m3ring.*backlog\s*none.*3 GiB of 10 GiB/)
      await hasText(panel.getByRole('row'), /default\s*40 GiB\s*1 GiB\s*900 GiB\s*52/)
      await hasText(panel, 'first garbage collection')
      assert.equal(await panel.locator('.notice, .tone-warn').count(), 0)
      await picture(user, 'bucket')
    },
  },
  {
    name: 'bucket: problems, missing objects, and the command for a stale claim only',
    run: async (user, world) => {
      const { page } = user
      const panel = await show(user, ILL)
      await hasText(panel.getByRole('status'), '403 AccessDenied')
      await hasText(panel.locator('.tone-warn'), '2 d behind')
      await hasText(panel.getByRole('alert'), '1 object is missing or corrupt')
      await hasText(panel.getByRole('region', { name: 'Missing objects' }), /objects\/7d.*default\s*2026-03-05/)
      await hasText(panel.getByRole('region', { name: 'Claims' }).getByRole('row').nth(1), /<b>lost<\/b>.*stale, 9 d/)
      await hasText(panel.getByRole('row'), /^m3ring-0\s*replica\s*52/)
      await panel.getByRole('button', { name: 'Copy the command' }).click()
      await hasText(panel, 'Copied')
      assert.equal(await page.evaluate(() => navigator.clipboard.readText()), `m3ring bucket forget ${LOST.key}`)
      await showsAllColumns(page)
      await fitsPhoneAndDesk(user, world, 'bucket-ill')
    },
  },
  {
    name: 'bucket: a trace shows requests and bytes without scrolling',
    run: async (user, { picture }) => {
      const { page, open } = user
      const message = 'core 0: 8 series, 16819200 samples; 27 block files, 0 bytes from disk; 216 requests, 9586944 bytes from the bucket'
      const trace = { duration_msec: 900, message: 'query', children: [{ duration_msec: 850, message }] }
      await page.route(/\/api\/v1\/query(_range)?$/, async (route) => {
        const json = (await (await route.fetch()).json()) as object
        await route.fulfill({ json: { ...json, trace } })
      })
      await open('?g0.expr=1&g0.tab=table&g0.trace=1')
      await hasText(page.getByRole('region', { name: 'Query trace' }), '216 requests, 9586944 bytes from the bucket')
      await showsAllColumns(page)
      await picture(user, 'bucket-trace')
      await page.unrouteAll({ behavior: 'ignoreErrors' })
    },
  },
]
