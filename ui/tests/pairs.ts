// The HA pairs in the Node view, from a node of their own.
import assert from 'node:assert/strict'
import { hasText } from './asserts.ts'
import type { Check } from './main.ts'
import { start } from './server.ts'

export const pairs = (binary: string): Check[] => [
  {
    name: 'node: HA pairs with their elected replicas and earlier terms',
    run: async (user, { picture }) => {
      const { page, open } = user
      const node = await start(binary, 'ha: { enabled: true }\n')
      try {
        const write = async (replica: string, agoMs: number) => {
          const body = `up{cluster="<eu>",__replica__="${replica}"} 1 ${Date.now() - agoMs}\n`
          const written = await fetch(`${node.url}/api/v1/import/prometheus`, { method: 'POST', body })
          assert(written.ok, await written.text())
        }
        await write('first', 3_600_000)
        await write('second', 0)
        await write('first', 0)
        await page.route(/\/status\/ha$/, async (route) => {
          await route.fulfill({ response: await route.fetch({ url: `${node.url}/api/v1/status/ha` }) })
        })
        await open('?view=node')
        const panel = page.getByRole('region', { name: 'HA pairs' }).first()
        await hasText(panel, /\{cluster="<eu>"\}\s*second.*1 term/)
        await hasText(panel, /dropped 1 duplicate sample,/)
        await picture(user, 'pairs')
      } finally {
        await page.unrouteAll({ behavior: 'ignoreErrors' })
        await node.stop()
      }
    },
  },
]
