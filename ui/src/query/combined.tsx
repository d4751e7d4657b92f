// One graph for all expressions. Each panel loads its own result, and shows its own errors.
import { useMemo } from 'preact/hooks'
import { Download } from './download'
import { Graph } from './graph'
import { fullyNamed, merge, type Source } from './merge'
import { DisplayOptions } from './options'
import type { PanelActions } from './panel'
import type { Panel } from './state'

interface CombinedProps {
  sources: readonly Source[]
  /** The first panel, which holds the display options. */
  panel: Panel
  actions: PanelActions
  utc: boolean
}

export function CombinedGraph({ sources, panel, actions, utc }: CombinedProps) {
  const result = useMemo(() => merge(sources), [sources])
  const labels = useMemo(() => fullyNamed(sources), [sources])
  if (!result) return null
  return (
    <section class="panel query" aria-label="All expressions">
      <div class="row query-options">
        <DisplayOptions panel={panel} change={actions.change} hasHeatmap={false} />
        <Download result={{ ...result, columns: { ...result.columns, labels } }} byName />
      </div>
      <Graph
        {...result}
        panel={{ ...panel, legend: '{{__name__}}' }}
        utc={utc}
        onSpan={actions.span}
        onUndo={actions.undo}
      />
    </section>
  )
}
