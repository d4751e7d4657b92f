// Puts the results of several expressions on one grid, for one graph.
import type { Columns, Grid } from '../api/columns'
import type { Labels } from '../api/query'
import type { GraphResult } from './result'
import type { Panel } from './state'
import { legendText } from './text'

/** Absorbs the rounding of times with fractions of a second, in steps. */
const TOLERANCE = 1e-3

export interface Source {
  /** The position of the expression on the page, from 1. */
  number: number
  panel: Pick<Panel, 'expr' | 'language' | 'legend'>
  result: GraphResult
}

/** Two expressions can return equal labels, so each name begins with the number of its expression. */
function namedLabels({ number, panel, result }: Source): Labels[] {
  const pattern = panel.legend || (panel.language === 'graphite' ? '{{__name__}}' : '')
  return result.columns.labels.map((labels) => {
    const name = legendText(labels, {}, pattern)
    return { ...labels, __name__: `#${number} ${name === '{}' ? panel.expr : name}` }
  })
}

/** The labels of `merge` without legend templates, which can give several series one name. */
export function fullyNamed(sources: readonly Source[]): Labels[] {
  return sources.flatMap((source) => namedLabels({ ...source, panel: { ...source.panel, legend: '' } }))
}

/** A value applies until its next step, so a coarser series repeats it. */
function resample(from: Columns, { start, step, steps }: Grid, into: Float64Array): void {
  for (let at = 0; at < steps; at++) {
    const index = Math.floor((start + at * step - from.start) / from.step + TOLERANCE)
    if (index < 0 || index >= from.steps) continue
    for (let series = 0; series < from.labels.length; series++) {
      into[series * steps + at] = from.values[series * from.steps + index] ?? NaN
    }
  }
}

/** The result has the finest of the grids. It is undefined if there is no series. */
export function merge(sources: readonly Source[]): GraphResult | undefined {
  const results = sources.map(({ result }) => result).filter(({ columns }) => columns.labels.length > 0)
  const [finest] = results.toSorted((a, b) => a.step - b.step)
  if (!finest) return undefined

  const grid = finest.columns
  const labels = sources.flatMap(namedLabels)
  const values = new Float64Array(labels.length * grid.steps).fill(NaN)
  let offset = 0
  for (const { columns } of results) {
    resample(columns, grid, values.subarray(offset))
    offset += columns.labels.length * grid.steps
  }

  const points = results.reduce((sum, { columns }) => sum + columns.points, 0)
  const native = results.some(({ columns }) => columns.native)
  return {
    ...finest,
    columns: { ...grid, labels, values, points, native, heat: null },
    exemplars: results.flatMap(({ exemplars }) => exemplars),
    cut: results.some(({ cut }) => cut),
  }
}
