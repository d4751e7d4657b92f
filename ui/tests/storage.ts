// The disk forecast, backups and retention rules in the Node view.
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { NodeStatus } from '../src/api/node.ts'
import { fitsPhoneAndDesk, hasText } from './asserts.ts'
import type { Check } from './main.ts'
import { withNode } from './server.ts'

const GIB = 2 ** 30
const DAY_MS = 86_400_000

export const storage = (binary: string): Check[] => [
  {
    name: 'storage: the forecast warns when traffic grows on a node that has reached its retention',
    run: async ({ page, open }, { node }) => {
      const { data } = (await (await fetch(`${node}/api/v1/status/node`)).json()) as { data: NodeStatus }
      const namespaces = [{ ...data.namespaces[0], bytes: 30 * GIB, oldestSample: data.now - 30 * DAY_MS }]
      const disk = { ...data.disk, total: 130 * GIB, free: 95 * GIB }
      const status = { ...data, namespaces, disk, uptimeSeconds: (30 * DAY_MS) / 1000 }
      const blocks = [{ minTime: data.now - DAY_MS, maxTime: data.now, stats: { numBytes: 10 * GIB } }]
      await page.route('**/status/node', (route) => route.fulfill({ json: { data: status } }))
      await page.route('**/tsdb/blocks', (route) => route.fulfill({ json: { data: { blocks } } }))

      await open('?view=node')
      await hasText(page.locator('.tone-warn'), '10 GiB a day, the disk is full in 10 d')
    },
  },
  {
    name: 'storage: an overdue backup, and the retention rules in force',
    run: async (user, world) => {
      const { page, open } = user
      const to = await mkdtemp(join(tmpdir(), 'm3ring-backups-'))
      const retentionRules = [{ selector: '{env="dev"}', keep: '5d' }]
      const lastS = (Date.now() - 3 * DAY_MS) / 1000
      const body = `m3ring_backup_last_success_timestamp_seconds ${lastS}\nm3ring_backup_failures_total 2\n`
      await page.route('**/metrics', (route) => route.fulfill({ body }))

      await withNode(binary, page, { retention: '30d', retentionRules, backup: { to } }, async () => {
        await open('?view=node&part=retention')
        await hasText(page.locator('.tone-warn'), /Last backup to .*\(3 d ago\)\. 2 backups have failed/)
        await hasText(page.getByRole('region', { name: 'Retention in force' }), /\{env="dev"\}5d.*the rest of.*30d/)
        await fitsPhoneAndDesk(user, world, 'node-retention')
      }).finally(() => rm(to, { recursive: true }))
    },
  },
  {
    name: 'storage: a limit by size is part of the retention in force',
    run: ({ page, open }) =>
      withNode(binary, page, { retentionSize: '5GiB' }, async () => {
        await open('?view=node&part=retention')
        await hasText(page.getByRole('main'), /unlimited.*retentionSize is 5GiB/)
      }),
  },
]
