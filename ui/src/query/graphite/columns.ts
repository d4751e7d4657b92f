// Graphite's series as the columns that the chart draws.
import type { Columns } from '../../api/columns'
import type { GraphiteSeries } from '../../api/graphite'

const STEPS_MAX = 11_000

/**
 * Each series has its own step, and the columns have the smallest. A value applies until the next one, so a coarser
 * series repeats it. Times are in seconds.
 */
export function columnsOf(list: readonly GraphiteSeries[], from: number, until: number): Columns {
  let [step, origin] = [Infinity, from]
  for (const { step_size_ms, datapoints } of list) {
    if (datapoints[0] && step_size_ms / 1000 < step) [step, origin] = [step_size_ms / 1000, datapoints[0][1]]
  }
  step = Math.max(step === Infinity ? until - from : step, Math.ceil((until - from) / STEPS_MAX))
  const start = origin + Math.floor((from - origin) / step) * step
  const steps = Math.floor((until - start) / step) + 1
  const values = new Float64Array(list.length * steps)
  let points = 0
  for (const [series, { step_size_ms, datapoints }] of list.entries()) {
    const first = datapoints[0]?.[1] ?? 0
    for (let at = 0; at < steps; at++) {
      const index = Math.floor(((start + at * step - first) * 1000) / step_size_ms)
      values[series * steps + at] = datapoints[index]?.[0] ?? NaN
    }
    for (const [value] of datapoints) if (value !== null) points++
  }
  const labels = list.map(({ target, tags }) => ({ ...tags, __name__: target }))
  return { start, step, steps, labels, values, points, native: false, heat: null }
}
