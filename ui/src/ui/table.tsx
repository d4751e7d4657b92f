// A table with sortable columns. It renders a limited number of rows, and more on request.
import type { ComponentChildren } from 'preact'
import { useMemo, useState } from 'preact/hooks'

const ROWS_SHOWN = 200

export interface Column<Row> {
  /** The column's key, and its default title. */
  name: string
  title?: string
  hint?: string
  /** Numeric columns are right-aligned. */
  numeric?: boolean
  /** The sort key; without it the column is not sortable. */
  by?: (row: Row) => number | string
  cell: (row: Row) => ComponentChildren
}

interface TableProps<Row> {
  caption: string
  columns: readonly Column<Row>[]
  rows: readonly Row[]
  keyOf: (row: Row) => string | number
  /** The initial sort order; by default the rows keep theirs. */
  sorted?: Order
  empty?: string
  /** How many rows are shown at first. */
  rowsShown?: number
}

export interface Order {
  column: string
  down: boolean
}

const collator = new Intl.Collator('en', { numeric: true })

/** NaN comes last in both directions. */
export function compare(a: number | string, b: number | string): number {
  if (typeof a === 'number' && typeof b === 'number') {
    if (Number.isNaN(a) || Number.isNaN(b)) return 0
    return a - b
  }
  return collator.compare(String(a), String(b))
}

export function sortRows<Row>(rows: readonly Row[], by: (row: Row) => number | string, down: boolean): Row[] {
  const last = (key: number | string) => Number.isNaN(key)
  return rows
    .map((row) => ({ row, key: by(row) }))
    .sort((a, b) => Number(last(a.key)) - Number(last(b.key)) || (down ? -1 : 1) * compare(a.key, b.key))
    .map(({ row }) => row)
}

export function Table<Row>(props: TableProps<Row>) {
  const { caption, columns, rows, keyOf, sorted, empty = 'Nothing here.', rowsShown = ROWS_SHOWN } = props
  const [order, setOrder] = useState(sorted)
  const [shown, setShown] = useState(rowsShown)
  const by = columns.find(({ name }) => name === order?.column)?.by
  const inOrder = useMemo(() => (by ? sortRows(rows, by, order?.down ?? false) : rows), [rows, by, order?.down])
  if (rows.length === 0) return <p class="muted">{empty}</p>
  const turn = ({ name, numeric = false }: Column<Row>) =>
    setOrder(order?.column === name ? { column: name, down: !order.down } : { column: name, down: numeric })
  const direction = (name: string) => {
    if (order?.column !== name) return undefined
    return order.down ? 'descending' : 'ascending'
  }
  return (
    <div class="scroll" role="region" aria-label={caption} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {columns.map((column) => (
              <th
                key={column.name}
                class={column.numeric ? 'number' : ''}
                title={column.hint}
                aria-sort={direction(column.name)}
              >
                {column.by ? (
                  <button type="button" onClick={() => turn(column)}>
                    {column.title ?? column.name}
                  </button>
                ) : (
                  (column.title ?? column.name)
                )}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {inOrder.slice(0, shown).map((row) => (
            <tr key={keyOf(row)}>
              {columns.map(({ name, numeric, cell }) => (
                <td key={name} class={numeric ? 'number' : ''}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      <More shown={shown} total={rows.length} noun="rows" onShow={setShown} />
    </div>
  )
}

interface MoreProps {
  shown: number
  total: number
  noun: string
  onShow: (shown: number) => void
}

/** The button below a list that is cut short. */
export function More({ shown, total, noun, onShow }: MoreProps) {
  if (total <= shown) return null
  return (
    <button type="button" class="quiet" onClick={() => onShow(shown * 5)}>
      {shown} of {total} {noun}; show more
    </button>
  )
}
