// The Explore view: metrics, cardinality and unused metrics.
import { useRole } from '../scope/user'
import { readScope } from '../scope/scope'
import { go, paramsOf } from '../ui/router'
import { Tabs } from '../ui/tabs'
import type { ViewProps } from '../views'
import { CardinalityTab } from './cardinality'
import './explore.css'
import { MetricsTab } from './metrics'
import { UnusedTab } from './unused'

const TABS = [
  { name: 'metrics', title: 'Metrics', component: MetricsTab },
  { name: 'series', title: 'Cardinality', component: CardinalityTab },
  { name: 'unread', title: 'Unused metrics', component: UnusedTab },
] as const

export function ExploreView({ params }: ViewProps) {
  // Queries are counted for the whole node.
  const { storage, tenant } = readScope(params)
  const seesAll = useRole() !== 'tenant' && storage === '' && tenant === ''
  const tabs = TABS.filter(({ name }) => seesAll || name !== 'unread')
  const part = tabs.find(({ name }) => name === params.get('part')) ?? TABS[0]
  const Tab = part.component
  return (
    <div class="explore">
      <Tabs
        label="Explore"
        tabs={tabs}
        selected={part.name}
        onSelect={(name) => go(paramsOf('explore', name === 'metrics' ? {} : { part: name }))}
      />
      <Tab params={params} />
    </div>
  )
}
