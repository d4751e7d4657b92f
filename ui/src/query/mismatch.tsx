// Why a join has no result, with its match groups.
import { useMemo } from 'preact/hooks'
import { Notice } from '../ui/notice'
import { type Column, Table } from '../ui/table'
import { count, counted } from '../ui/units'
import { diagnose, type MatchGroup, type Sides } from './matching'
import type { Join } from './subexpressions'

/** A longer list of groups starts collapsed. */
const GROUPS_OPEN_MAX = 12

function sideColumn(name: keyof Sides, title: string): Column<MatchGroup> {
  const cell = (group: MatchGroup) => (group[name] > 0 ? count(group[name]) : <span class="part-none">none</span>)
  return { name, title, hint: 'Series on this side', numeric: true, by: (group) => group[name], cell }
}

const COLUMNS: Column<MatchGroup>[] = [
  { name: 'Matching labels', by: ({ labels }) => labels, cell: ({ labels }) => <code>{labels}</code> },
  sideColumn('left', 'Left'),
  sideColumn('right', 'Right'),
]

export function Mismatch({ join, sides, seriesMax }: { join: Join; sides: Sides; seriesMax: number }) {
  const { reasons, groups, suggestion } = useMemo(() => diagnose(join, sides), [join, sides])
  const isCut = Math.max(sides.left.length, sides.right.length) >= seriesMax
  return (
    <div class="mismatch">
      <Notice tone="info">
        {isCut && `Only the first ${count(seriesMax)} series of each side are compared. `}
        {reasons.join(' ')}{' '}
        {suggestion && (
          <>
            Series would match with <code>{`${join.operator} ${suggestion}`}</code>.
          </>
        )}
      </Notice>
      {groups.length > 0 && (
        <details open={groups.length <= GROUPS_OPEN_MAX}>
          <summary class="muted">{counted(groups.length, 'match group')}</summary>
          <Table caption="Match groups" columns={COLUMNS} rows={groups} keyOf={({ labels }) => labels} />
        </details>
      )}
    </div>
  )
}
