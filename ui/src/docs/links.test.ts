import { expect, test } from 'vitest'
import { type Block, type Inline, parseMarkdown, PATHS, resolveLink } from './markdown'
import { README } from './pages'
import { startPage } from './start'

/** The files that `api/build.rs` embeds. */
const FILES = import.meta.glob<string>(['../../../{README,CHANGELOG,perf/README}.md', '../../../docs/*.md'], {
  query: '?raw',
  import: 'default',
  eager: true,
})

/** The UI shows links to these Markdown files as text: documents for contributors, and those that belong to source code. */
const NOT_EMBEDDED = [
  /^(ARCHITECTURE|TESTING|CONTRIBUTING|SECURITY|perf\/METHOD)\.md$/,
  /^\w+\/(FORMAT|BLOCKS)\.md$/,
  /^deploy\/helm\/m3ring\/README\.md$/,
]

/** By the name in the UI. */
type Manual = ReadonlyMap<string, Block[]>

function manualOf(files: Record<string, string>): Manual {
  const nameOf = (path: string) => resolveLink(README, path.replace('../../../', '')) ?? path
  return new Map(Object.entries(files).map(([path, text]) => [nameOf(path), parseMarkdown(text)]))
}

function targetsIn(parts: readonly (Block | Inline)[]): string[] {
  return parts.flatMap((part) => {
    if (typeof part === 'string' || part.kind === 'code' || part.kind === 'break') return []
    if (part.kind === 'link') return [part.target]
    if (part.kind === 'table') return targetsIn([part.head, ...part.rows].flat(2))
    if (part.kind === 'list') return targetsIn(part.items.flat())
    return targetsIn(part.kind === 'quote' ? part.blocks : part.content)
  })
}

function mayLeaveManual(page: string, target: string): boolean {
  const { protocol, pathname } = new URL(target, `file://${PATHS.get(page) ?? '/repo/docs/'}`)
  if (protocol !== 'file:') return true
  if (!pathname.startsWith('/repo/')) return false

  const path = pathname.slice('/repo/'.length)
  if (path.startsWith('docs/')) return page === README && path === 'docs/decisions/README.md'
  return !path.endsWith('.md') || NOT_EMBEDDED.some((pattern) => pattern.test(path))
}

function brokenLinks(manual: Manual, page: string, blocks: readonly Block[]): string[] {
  const isBroken = (target: string) => {
    const [name, anchor] = resolveLink(page, target)?.split('#') ?? []
    if (name === undefined) return !mayLeaveManual(page, target)
    const found = manual.get(name)
    return !found || (anchor !== undefined && !found.some((block) => block.kind === 'heading' && block.anchor === anchor))
  }
  return targetsIn(blocks).filter(isBroken)
}

test('every relative link of the embedded pages leads to a page and a heading in the UI', () => {
  const manual = manualOf(FILES)
  expect([...manual.keys()]).toEqual(expect.arrayContaining([...PATHS.keys(), 'web-ui']))

  const start = startPage({ name: README, blocks: manual.get(README) ?? [] }, new URL('http://localhost'))
  const pages = [...manual, [start.name, start.blocks] as const]
  const broken = pages.flatMap(([name, blocks]) => brokenLinks(manual, name, blocks).map((target) => `${name}: ${target}`))
  expect(broken).toEqual([])
})

test('a missing page, a missing heading and a decision record are broken links', () => {
  const manual = manualOf({ 'docs/api.md': '## PromQL' })
  const good = ['api.md#promql', '#promql', '../TESTING.md#a', '../deploy/alerts/m3ring.yml', 'https://example.com/a.md']
  const bad = ['gone.md', 'api.md#gone', '#gone', 'decisions/0001-a.md', 'decisions/README.md', 'decisions', '../ui/README.md']
  for (const around of ['%', '## %', '> - **%**', '| a |\n|---|\n| % |']) {
    const text = around.replace('%', [...good, ...bad].map((target) => `[a](${target})`).join(' '))
    expect(brokenLinks(manual, 'api', parseMarkdown(text))).toEqual(bad)
  }
})
