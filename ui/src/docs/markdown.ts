// Parses the subset of Markdown that the manual uses into a tree. HTML in it stays text, except `<br>`.

export type Inline =
  | string
  | { kind: 'break' }
  | { kind: 'code'; text: string }
  | { kind: 'strong' | 'em'; content: Inline[] }
  | { kind: 'link'; target: string; content: Inline[] }

export type Block =
  | { kind: 'heading'; level: number; anchor: string; content: Inline[] }
  | { kind: 'paragraph'; content: Inline[] }
  | { kind: 'code'; text: string }
  | { kind: 'table'; head: Inline[][]; rows: Inline[][][] }
  | { kind: 'list'; ordered: boolean; items: Block[][] }
  | { kind: 'quote'; blocks: Block[] }

const INLINE = /(`+)(.+?)\1(?!`)|(!?)\[((?:`[^`]*`|[^[\]])*)\]\(([^)\s]+)\)|\*\*(.+?)\*\*|\*(\w[^*`]*)\*|\\([^\w\s])|<br>/g
const HEADING = /^(#{1,6}) (.*)/
const ITEM = /^([-*]|\d+\.) +/
const BLOCK_START = /^(```|#{1,6} |\||>|[-*] |1\. |<!--)/

export function parseInline(text: string): Inline[] {
  const parts: Inline[] = []
  let end = 0
  for (const match of text.matchAll(INLINE)) {
    const [whole, , code, image, label = '', target, strong, em, escaped = ''] = match
    parts.push(text.slice(end, match.index))
    end = match.index + whole.length
    if (code !== undefined) parts.push({ kind: 'code', text: code })
    // The binary contains no images.
    else if (target !== undefined) parts.push(image ? '' : { kind: 'link', target, content: parseInline(label) })
    else if (strong !== undefined) parts.push({ kind: 'strong', content: parseInline(strong) })
    else if (em !== undefined) parts.push({ kind: 'em', content: parseInline(em) })
    else if (whole === '<br>') parts.push({ kind: 'break' })
    else parts.push(escaped)
  }
  return [...parts, text.slice(end)].filter((part) => part !== '')
}

/** The text without its formatting. */
export function textOf(parts: readonly Inline[]): string {
  const texts = parts.map((part) => {
    if (typeof part === 'string') return part
    if (part.kind === 'break') return ' '
    return part.kind === 'code' ? part.text : textOf(part.content)
  })
  return texts.join('')
}

/** The anchor that links to a heading use. It gets a number if a heading in `before` has it already. */
function anchorOf(heading: string, before: readonly Block[]): string {
  const kept = heading.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, '')
  const plain = kept.replaceAll(' ', '-')
  const taken = new Set(before.flatMap((block) => (block.kind === 'heading' ? [block.anchor] : [])))

  let anchor = plain
  for (let number = 1; taken.has(anchor); number++) anchor = `${plain}-${number}`
  return anchor
}

function cellsOf(row: string): Inline[][] {
  const cells = row.replace(/^\||\|\s*$/g, '').split(/(?<!\\)\|/)
  return cells.map((cell) => parseInline(cell.trim().replaceAll('\\|', '|')))
}

/** Splits the lines of a list into its items, each without its marker and indentation. */
function itemsOf(lines: readonly string[]): Block[][] {
  const items: string[][] = []
  let indent = 0
  for (const line of lines) {
    const marker = ITEM.exec(line)?.[0]
    if (marker === undefined) {
      items.at(-1)?.push(line.slice(Math.min(indent, line.length - line.trimStart().length)))
    } else {
      indent = marker.length
      items.push([line.slice(indent)])
    }
  }
  return items.map((item) => parseMarkdown(item.join('\n')))
}

export function parseMarkdown(text: string): Block[] {
  const lines = text.split('\n')
  const blocks: Block[] = []
  /** Removes the first line, and those after it as long as they belong to it. */
  const take = (belongs: (line: string) => boolean) => {
    const end = lines.findIndex((line, at) => at > 0 && !belongs(line))
    return lines.splice(0, end === -1 ? lines.length : end)
  }
  for (let first = lines[0]; first !== undefined; first = lines[0]) {
    const [, hashes, title] = HEADING.exec(first) ?? []
    if (first.trim() === '' || /^<!--.*-->$/.test(first)) {
      lines.shift()
    } else if (hashes !== undefined && title !== undefined) {
      lines.shift()
      const content = parseInline(title)
      blocks.push({ kind: 'heading', level: hashes.length, anchor: anchorOf(textOf(content), blocks), content })
    } else if (first.startsWith('```')) {
      const [, ...code] = take((line) => !line.startsWith('```'))
      lines.shift()
      blocks.push({ kind: 'code', text: code.join('\n') })
    } else if (first.startsWith('|')) {
      const [head = [], , ...rows] = take((line) => line.startsWith('|')).map(cellsOf)
      blocks.push({ kind: 'table', head, rows })
    } else if (first.startsWith('>')) {
      const quoted = take((line) => line.startsWith('>')).map((line) => line.replace(/^> ?/, ''))
      blocks.push({ kind: 'quote', blocks: parseMarkdown(quoted.join('\n')) })
    } else if (ITEM.test(first)) {
      const list = take((line) => line === '' || line.startsWith(' ') || ITEM.test(line))
      blocks.push({ kind: 'list', ordered: /^\d/.test(first), items: itemsOf(list) })
    } else {
      const paragraph = take((line) => line.trim() !== '' && !BLOCK_START.test(line))
      blocks.push({ kind: 'paragraph', content: parseInline(paragraph.join(' ')) })
    }
  }
  return blocks
}

/** The pages that are not in `docs`. The made-up root lets a link with too many `..` leave the repository. */
export const PATHS = new Map([
  ['README', '/repo/README.md'],
  ['CHANGELOG', '/repo/CHANGELOG.md'],
  ['benchmarks', '/repo/perf/README.md'],
])

/** Where a link on `page` leads in the manual, as in `api#promql`; null if the binary does not contain that file. */
export function resolveLink(page: string, target: string): string | null {
  if (target.startsWith('#')) return page + target
  if (/^(\w+:|\/)/.test(target)) return null

  const { pathname, hash } = new URL(target, `file://${PATHS.get(page) ?? '/repo/docs/'}`)
  const name = [...PATHS].find(([, path]) => path === pathname)?.[0] ?? /^\/repo\/docs\/([\w-]+)\.md$/.exec(pathname)?.[1]
  return name === undefined ? null : name + hash
}
