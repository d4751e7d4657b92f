// The views, in menu order. The first one is the default.
import type { FunctionComponent } from 'preact'
import { ClusterView } from './cluster/view'
import type { Topic } from './docs/topics'
import { DocsView } from './docs/view'
import { ExploreView } from './explore/view'
import { NodeView } from './node/view'
import { QueryView } from './query/view'
import { AlertsView, RulesView } from './rules/view'
import { TargetsView } from './targets/view'
import { TenantsView } from './tenants/view'

/** A view's URL parameters, which it changes with `go` of `ui/router`. */
export interface ViewProps {
  params: URLSearchParams
}

export interface View {
  /** `view=` in the URL. */
  name: string
  title: string
  /** The browser tab's title, if it should differ from `title`. */
  titleOf?: (params: URLSearchParams) => string | undefined
  component: FunctionComponent<ViewProps>
  /** The sections of the manual that are linked below the view. */
  help?: readonly Topic[]
  /** Whether it covers the whole node, and so has nothing for a tenant. */
  forOperators?: boolean
}

export const views: readonly [View, ...View[]] = [
  {
    name: 'query',
    title: 'Query',
    titleOf: (params) => params.get('g0.expr') ?? undefined,
    component: QueryView,
    help: ['Query view', 'PromQL', 'Graphite', 'Slow queries'],
  },
  { name: 'explore', title: 'Explore', component: ExploreView, help: ['Explore view', 'Cardinality'] },
  { name: 'alerts', title: 'Alerts', component: AlertsView, help: ['Alerts view', 'Alerting'] },
  { name: 'rules', title: 'Rules', component: RulesView, help: ['Rules view', 'Alerting'] },
  { name: 'targets', title: 'Targets', component: TargetsView, help: ['Targets view', 'Scraping'], forOperators: true },
  { name: 'tenants', title: 'Tenants', component: TenantsView, help: ['Tenants view', 'Tenants and limits'] },
  {
    name: 'node',
    title: 'Node',
    component: NodeView,
    forOperators: true,
    help: ['Node view', 'Capacity planning', 'Rejected writes', 'Downsampling', 'Retention rules', 'Object storage'],
  },
  {
    name: 'cluster',
    title: 'Cluster',
    component: ClusterView,
    forOperators: true,
    help: ['Cluster view', 'Cluster setup', 'Scaling', 'Data centers', 'Cluster errors'],
  },
  { name: 'docs', title: 'Docs', component: DocsView },
]
