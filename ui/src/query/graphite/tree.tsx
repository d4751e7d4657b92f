// Browses the tree of Graphite paths, with one column for each level.
import { useEffect, useRef, useState } from 'preact/hooks'
import { findNodes } from '../../api/graphite'
import { DocsLink } from '../../docs/link'
import { useFetch } from '../../ui/fetch'
import { Icon } from '../../ui/icon'
import { ErrorBox } from '../../ui/notice'
import { hasWords, wordsOf } from '../../ui/search'
import { childrenOf, escapeNode, targetOf } from './paths'

const SHOWN_MAX = 200
/** A column with more nodes has a search field. */
const UNFILTERED_MAX = 12
/** The most nodes that a path can have. */
const LEVELS_MAX = 128

interface TreeProps {
  /** The open branch; empty is the root. */
  branch: string
  /** The panel's target, which is marked if it is a leaf. */
  target: string
  onBranch: (branch: string) => void
  onLeaf: (target: string, branch: string) => void
}

export function PathTree(props: TreeProps) {
  const root = useRef<HTMLDivElement>(null)
  const open = props.branch === '' ? [] : props.branch.split('.', LEVELS_MAX - 1)
  useEffect(() => root.current?.scrollTo({ left: root.current.scrollWidth }), [props.branch])
  return (
    <div class="paths" role="group" aria-label="Paths" ref={root}>
      {[...open, undefined].map((opened, level) => {
        const parent = open.slice(0, level)
        return <Level key={childrenOf(parent)} {...props} parent={parent} opened={opened} />
      })}
    </div>
  )
}

interface LevelProps extends TreeProps {
  parent: string[]
  /** The node whose children are in the next column. */
  opened: string | undefined
}

function Level({ parent, opened, target, onBranch, onLeaf }: LevelProps) {
  const glob = childrenOf(parent)
  const { data: nodes, error, busy, retry } = useFetch(glob, (signal) => findNodes(glob, signal))
  const [filter, setFilter] = useState('')
  const words = wordsOf(filter)
  const found = (nodes ?? []).filter(({ text }) => hasWords(text, words))
  const entry = (text: string, node: string, leaf: 0 | 1) => {
    const path = [...parent, node]
    return (
      <button
        key={`${leaf} ${node}`}
        type="button"
        class="quiet"
        title={leaf ? `Graph ${targetOf(path)}` : `Open ${path.join('.')}`}
        aria-pressed={leaf ? target === targetOf(path) : node === opened}
        onClick={() => (leaf ? onLeaf(targetOf(path), parent.join('.')) : onBranch(path.join('.')))}
      >
        <code>{text}</code>
        {!leaf && <Icon name="right" />}
      </button>
    )
  }
  const wildcards = ([0, 1] as const).filter((leaf) => (nodes ?? []).filter((node) => node.leaf === leaf).length > 1)
  return (
    <div class="paths-level" role="group" aria-label={glob} aria-busy={busy}>
      <ErrorBox error={error} onRetry={retry} />
      {nodes && nodes.length > UNFILTERED_MAX && (
        <input
          type="search"
          placeholder="Search"
          aria-label={`Search ${glob}`}
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
      )}
      {words.length === 0 && wildcards.map((leaf) => entry('*', '*', leaf))}
      {found.slice(0, SHOWN_MAX).map(({ text, leaf }) => entry(text, escapeNode(text), leaf))}
      {found.length > SHOWN_MAX && <p class="muted">{(found.length - SHOWN_MAX).toLocaleString('en')} more</p>}
      {nodes && found.length === 0 && (
        <p class="muted">No paths. {parent.length === 0 && nodes.length === 0 && <DocsLink topic="Graphite" />}</p>
      )}
    </div>
  )
}
