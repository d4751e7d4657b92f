// Renders parsed Markdown.
import { type ComponentChildren, h } from 'preact'
import { Link } from '../ui/router'
import { paramsOfDocs } from './link'
import { type Block, type Inline, resolveLink, textOf } from './markdown'

/** Longer code may wrap between its words, so that one long key does not push a table's last column out of sight. */
const UNBROKEN_LENGTH_MAX = 20

function renderCode(text: string) {
  if (text.length <= UNBROKEN_LENGTH_MAX) return <code class="short">{text}</code>
  const words = text.split(/(?<=\w[._/,=])|(?<=[a-zA-Z]{12}[a-z])(?=[A-Z])/)
  return <code>{words.map((word, at) => [at > 0 && <wbr />, word])}</code>
}

function renderInline(parts: readonly Inline[], page: string): ComponentChildren {
  return parts.map((part) => {
    if (typeof part === 'string') return part
    if (part.kind === 'code') return renderCode(part.text)
    if (part.kind === 'break') return <br />
    const content = renderInline(part.content, page)
    if (part.kind !== 'link') return h(part.kind, null, content)
    const target = resolveLink(page, part.target)
    if (target !== null) return <Link params={paramsOfDocs(target)}>{content}</Link>
    if (/^https?:/.test(part.target)) return <a href={part.target}>{content}</a>
    return <span title={`In the source repository: ${part.target}`}>{content}</span>
  })
}

function renderTable(head: Inline[][], rows: Inline[][][], page: string) {
  // A phone shows a row's cells below each other, each with the title of its column.
  const titles = head.map(textOf)
  const cells = (row: Inline[][]) => row.map((cell, at) => <td data-title={titles[at]}>{renderInline(cell, page)}</td>)
  return (
    <div class="scroll" tabIndex={0}>
      <table>
        <thead>
          <tr>{head.map((cell) => h('th', null, renderInline(cell, page)))}</tr>
        </thead>
        <tbody>{rows.map((row) => h('tr', null, cells(row)))}</tbody>
      </table>
    </div>
  )
}

/** A bar of a chart: full blocks, and then perhaps one of the blocks that are seven to one eighths wide. */
const BAR = /(█+[▉-▏]?|[▉-▏])/
const EIGHTHS = '▏▎▍▌▋▊▉█'

/** CSS paints the bar, since fonts leave seams between the blocks, or lack them and substitute wider ones. */
function renderBar(bar: string) {
  const filled = bar.length - 1 + (EIGHTHS.indexOf(bar.slice(-1)) + 1) / 8
  return (
    <span class="text-bar" style={{ width: `${bar.length}ch`, backgroundSize: `${filled}ch 70%` }}>
      {bar}
    </span>
  )
}

function renderCodeBlock(text: string) {
  if (!BAR.test(text)) return <pre tabIndex={0}>{text}</pre>
  const columns = Math.max(...text.split('\n').map((line) => line.length))
  return (
    <pre class="text-chart" tabIndex={0}>
      <span style={{ '--columns': columns }}>{text.split(BAR).map((part, at) => (at % 2 === 0 ? part : renderBar(part)))}</span>
    </pre>
  )
}

/** Links are relative to `page`. */
export function renderBlocks(blocks: readonly Block[], page: string): ComponentChildren {
  return blocks.map((block) => {
    switch (block.kind) {
      case 'heading':
        return h(`h${block.level}`, { id: `docs-${block.anchor}` }, renderInline(block.content, page))
      case 'paragraph':
        return <p>{renderInline(block.content, page)}</p>
      case 'code':
        return renderCodeBlock(block.text)
      case 'quote':
        return <blockquote>{renderBlocks(block.blocks, page)}</blockquote>
      case 'list': {
        const items = block.items.map((item) => <li>{renderBlocks(item, page)}</li>)
        return block.ordered ? <ol>{items}</ol> : <ul>{items}</ul>
      }
      case 'table':
        return renderTable(block.head, block.rows, page)
    }
  })
}
