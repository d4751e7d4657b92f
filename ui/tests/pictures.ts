// Every view in both themes and on a phone: nothing is cut off or squeezed. The screenshots are for review.
import { fits, hasText, isReadable, isSettled } from './asserts.ts'
import type { Appearance } from './browser.ts'
import type { Check } from './main.ts'

const APPEARANCES: Record<string, Appearance> = {
  light: { theme: 'light', width: 1280 },
  dark: { theme: 'dark', width: 1280 },
  phone: { theme: 'dark', width: 360 },
}

/** URLs, each with a text that appears once it has loaded. */
const URLS: Record<string, [place: string, text: string | RegExp]> = {
  'query-week': [
    '?g0.expr=sum by (mode) (rate(node_cpu_seconds_total[15m]))&g0.tab=0&g0.range_input=7d&g0.display_mode=stacked' +
      '&g1.expr=prometheus_http_request_duration_seconds_bucket&g1.tab=0&g1.range_input=7d',
    'mode="idle"',
  ],
  'query-heatmap': ['?g0.expr=rate(checkout_duration_seconds[5m])&g0.tab=0&g0.show_exemplars=1', /1 series/],
  'query-table': ['?g0.expr=last_over_time(hostile_total[1h])&g0.trace=1', 'onerror'],
  'query-raw': ['?g0.expr=rate(hostile_total[5m])&g0.tab=raw', /\d samples/],
  'query-json': ['?g0.expr=hostile_total&g0.tab=json', 'resultType'],
  'query-error': ['?g0.expr=sum(rate(up[5m])&g0.tab=0', 'parse error'],
  'explore-metrics': ['?view=explore&search=wal&metric=etcd_disk_wal_fsync_duration_seconds_bucket', 'Values of le'],
  'explore-hostile': ['?view=explore&search=hostile&metric=hostile_total&label=value', 'onerror'],
  'explore-series': ['?view=explore&part=series&focus=job', 'Values of job'],
  'explore-day': [`?view=explore&part=series&match=up&date=${new Date().toISOString().slice(0, 10)}`, 'Change'],
  'explore-unused': ['?view=explore&part=unread', 'Last queried'],
  'alerts-empty': ['?view=alerts', 'No alerting rules'],
  'rules-preview': ['?view=rules&preview=&expr=hostile_total&for=5m', 'onerror'],
  'targets-empty': ['?view=targets', 'No scrape targets'],
  'tenants-off': ['?view=tenants', '--tenants.label'],
  node: ['?view=node', 'Namespace'],
  'node-queries': ['?view=node&part=queries', 'Active queries'],
  'node-bucket': ['?view=node&part=bucket', 'no bucket'],
  'node-retention': ['?view=node&part=retention', 'Retention in force'],
  'node-relabeling': ['?view=node&part=relabeling', 'no relabeling rules'],
  'node-downsampling': ['?view=node&part=downsampling&series=node_cpu_seconds_total{cpu="0"}', 'Matches'],
  'node-config': ['?view=node&part=config', 'external_labels'],
  'node-flags': ['?view=node&part=flags', '--storage.tsdb.path'],
  'node-alertmanagers': ['?view=node&part=alertmanagers', 'No Alertmanager'],
  'docs-start': ['?view=docs', 'Connect to this node'],
  'docs-search': ['?view=docs&search=retention', /\d sections/],
  docs: ['?view=docs&page=api', '/api/v1/query_range'],
}

export const pictures: Check[] = Object.entries(APPEARANCES).map(([name, look]) => ({
  name: `pictures: ${name}`,
  look,
  run: async (user, { picture }) => {
    for (const [place, [url, text]] of Object.entries(URLS)) {
      await user.open(url)
      await hasText(user.page.getByRole('main'), text)
      await isSettled(user.page)
      await fits(user.page)
      await isReadable(user.page)
      await picture(user, `${place}-${name}`)
    }
  },
}))
