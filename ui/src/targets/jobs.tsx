// The number of targets of each job, by state. Each number is a link that filters the list.
import { Link, paramsOf } from '../ui/router'
import { type Column, Table } from '../ui/table'
import { count } from '../ui/units'
import type { Job, State } from './rows'

/** Few enough to leave the targets in sight. */
const JOBS_SHOWN = 8

const NAME: Column<Job> = {
  name: 'Job',
  by: ({ name }) => name,
  cell: ({ name }) => <Link params={paramsOf('targets', { job: name })}>{name}</Link>,
}

function columnOf(state: State, title: string): Column<Job> {
  const cell = (job: Job) => {
    if (job[state] === 0) return <span class="muted">0</span>
    return (
      <Link params={paramsOf('targets', { job: job.name, state })} title={`${job.name}: ${state}`}>
        <span class={state === 'down' ? 'tone-bad' : ''}>{count(job[state])}</span>
      </Link>
    )
  }
  return { name: state, title, numeric: true, by: (job) => job[state], cell }
}

const COLUMNS = [
  NAME,
  columnOf('up', 'Up'),
  columnOf('down', 'Down'),
  columnOf('unknown', 'Unknown'),
  columnOf('dropped', 'Dropped'),
]

export function Jobs({ jobs }: { jobs: readonly Job[] }) {
  const hasUnknown = jobs.some(({ unknown }) => unknown > 0)
  return (
    <section class="panel jobs">
      <Table
        caption="Jobs"
        columns={COLUMNS.filter(({ name }) => hasUnknown || name !== 'unknown')}
        rows={jobs}
        keyOf={({ name }) => name}
        sorted={{ column: 'down', down: true }}
        rowsShown={JOBS_SHOWN}
      />
    </section>
  )
}
