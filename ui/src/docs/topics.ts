// The sections of the manual that views link to. A browser test checks that each of them exists.

/** By link text: the page in `docs`, and optionally the anchor of a heading. */
export const TOPICS = {
  'Query view': 'web-ui#query',
  'Explore view': 'web-ui#explore',
  'Alerts view': 'web-ui#alerts',
  'Rules view': 'web-ui#rules',
  'Targets view': 'web-ui#targets',
  'Tenants view': 'web-ui#tenants',
  'Node view': 'web-ui#node',
  'Cluster view': 'web-ui#cluster',
  Configuration: 'configuration',
  PromQL: 'api#promql',
  Alerting: 'alerting',
  Scraping: 'scraping',
  Graphite: 'graphite',
  'Slow queries': 'troubleshooting#slow-queries',
  'Sending data': 'ingest',
  'HA pairs': 'ha-pairs',
  Relabeling: 'relabeling',
  Cardinality: 'capacity-planning#cardinality',
  'Capacity planning': 'capacity-planning',
  'Rejected writes': 'troubleshooting#writes-are-rejected',
  Downsampling: 'downsampling',
  'Retention rules': 'retention#set-retention-by-selector',
  'Object storage': 'object-storage',
  'Outages and missing objects': 'object-storage#outages-and-missing-objects',
  'Claims and garbage collection': 'object-storage#claims-and-garbage-collection',
  'Recovering from the bucket': 'object-storage#recovering-from-the-bucket',
  'Tenants and limits': 'tenants',
  'Cluster setup': 'cluster',
  Scaling: 'scaling',
  'Data centers': 'data-centers',
  'Cluster errors': 'troubleshooting#cluster-errors',
} as const

export type Topic = keyof typeof TOPICS
