import { expect, test } from 'vitest'
import { paramsOfPrometheus } from './prometheus'

function translated(link: string): string | undefined {
  const params = paramsOfPrometheus(new URL(link, 'http://localhost'))
  return params && decodeURIComponent(params.toString())
}

test.each([
  ['/query?g0.expr=up&g0.tab=graph', 'g0.expr=up&g0.tab=graph'],
  ['/graph?view=node', 'view=node'],
  ['/targets', 'view=targets'],
  ['/targets?pool=a%2Fb&health=down&health=unknown&search=x', 'view=targets&job=a/b&search=x&state=down,unknown'],
  ['/targets?scrapePool=node&search=', 'view=targets&job=node'],
  ['/targets#pool-a%2Fb', 'view=targets&job=a/b'],
  ['/service-discovery', 'view=targets&state=down,unknown,up,dropped'],
  ['/service-discovery?state=active&state=dropped', 'view=targets&state=down,unknown,up,dropped'],
  ['/service-discovery?state=active', 'view=targets'],
  ['/service-discovery?pool=node&state=dropped', 'view=targets&job=node&state=dropped'],
  ['/alerts?state=pending&state=firing&search=disk&page=2', 'view=alerts&search=disk&state=pending,firing'],
  ['/rules?health=err&health=unknown&health=constructor', 'view=rules&state=failing,unknown'],
  ['/rules?health=ok', 'view=rules&state=firing,pending,inactive,ok'],
  ['/rules#orders', 'view=rules&search=orders'],
  ['/rules#100%', 'view=rules&search=100%'],
  ['/metrics-eu/config', 'view=node&part=config'],
])('%s opens %s', (link, params) => {
  expect(translated(link)).toBe(params)
})

test.each(['/', '/?view=alerts', '/alerts/', '/targets/?view=node', '/constructor'])('%s is left alone', (link) => {
  expect(translated(link)).toBeUndefined()
})
