// The status of the node's bucket, where its old blocks are.
import { fetchData } from './request'

export interface NamespaceBytes {
  name: string
  /** Block files that have their samples on this disk. */
  localBytes: number
  stubBytes: number
  /** The objects that this node reads, which its replicas share. */
  bucketBytes: number
  objects: number
}

/** An object that is missing or corrupt, with the period of its samples. */
export interface MissingObject {
  key: string
  namespace: string
  from: string
  to: string
}

/** The objects that a data directory or a backup needs. */
export interface Claim {
  key: string
  /** The id of the directory or backup. */
  holder: string
  kind: 'standalone' | 'replica' | 'backup'
  /** The name of the node, or where the backup is. */
  name: string
  objects: number
  ageSeconds: number
  stale: boolean
}

export interface BucketStatus {
  state: 'disabled' | 'verifying' | 'active' | 'downloading' | 'downloaded'
  url: string
  /** The folder that new objects go to. */
  store: string
  /** The id of the data directory. */
  directory: string
  problems: string[]
  backlogSeconds: number
  cacheBytes: number
  cacheLimitBytes: number
  namespaces: NamespaceBytes[]
  missingObjects: MissingObject[]
  /** As of the last garbage collection. */
  claims: Claim[]
  collectedSecondsAgo: number | null
}

export async function bucketStatus(signal?: AbortSignal): Promise<BucketStatus> {
  return (await fetchData<BucketStatus>('api/v1/status/bucket', { signal })).data
}
