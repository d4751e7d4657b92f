import { describe, expect, test } from 'vitest'
import { type Panel, newPanel, readPage, sameTime, writePage } from './state'

const read = (text: string) => readPage(new URLSearchParams(text))

describe('links', () => {
  test('of Prometheus work', () => {
    const { panels } = read(
      'g0.expr=rate(x%5B5m%5D)&g0.show_tree=0&g0.tab=graph&g0.end_input=2026-12-23%2005%3A30%3A00&g0.moment_input=2026-12-23%2005%3A30%3A00' +
        '&g0.range_input=2h&g0.res_type=fixed&g0.res_step=30&g0.display_mode=stacked&g0.show_exemplars=1&g1.expr=up&g1.tab=1',
    )
    expect(panels).toHaveLength(2)
    expect(panels[0]).toMatchObject({
      expr: 'rate(x[5m])',
      tab: 'graph',
      span: { range: 7_200_000, end: Date.UTC(2026, 11, 23, 5, 30) },
      step: 30_000,
      display: 'stacked',
      exemplars: true,
    })
    expect(panels[1]).toMatchObject({ expr: 'up', tab: 'table', span: { range: 3_600_000, end: null }, step: null })
  })

  test('to its tab Explain open Explain', () => {
    expect(read('g0.expr=up&g0.show_tree=0&g0.tab=explain').panels[0]).toMatchObject({ tab: 'table', parts: true })
  })

  test('of its older page work', () => {
    const { panels } = read('g0.expr=up&g0.tab=0&g0.stacked=1&g0.range_input=30m&g0.step_input=15')
    expect(panels[0]).toMatchObject({ tab: 'graph', display: 'stacked', span: { range: 1_800_000 }, step: 15_000 })
  })

  test('contain the whole state', () => {
    const all: Panel = {
      language: 'promql',
      branch: null,
      expr: 'a{b="ü&=?#"} +\n1',
      tab: 'table',
      span: { range: 5_400_000, end: Date.UTC(2026, 0, 1, 0, 0, 1) },
      step: 500,
      display: 'heatmap',
      logarithmic: true,
      fromZero: true,
      exemplars: true,
      trace: true,
      parts: true,
      hidden: true,
      asText: true,
      legend: '{{b}} & more',
    }
    const graphite: Panel = { ...newPanel, language: 'graphite', expr: 'a.*', branch: '' }
    const page = { panels: [newPanel, all, graphite], refresh: 30_000 }
    expect(readPage(new URLSearchParams(writePage(page).toString()))).toEqual(page)
  })

  test('omit defaults', () => {
    expect(writePage({ panels: [{ ...newPanel, expr: 'up' }], refresh: null }).toString()).toBe(
      'g0.expr=up&g0.tab=0&g0.range_input=1h',
    )
  })

  test('that are empty or invalid fall back to defaults', () => {
    expect(read('').panels).toEqual([newPanel])
    expect(read('g1.expr=up').panels).toEqual([newPanel])
    const [panel] = read(
      'g0.expr=up&g0.tab=9&g0.range_input=x&g0.end_input=y&g0.step_input=-1&g0.display_mode=z',
    ).panels
    expect(panel).toEqual({ ...newPanel, expr: 'up', tab: 'table' })
  })
})

test('one control sets the time of all panels as long as they agree', () => {
  const other = { ...newPanel, span: { range: 1000, end: null } }
  expect(sameTime([newPanel, { ...newPanel, expr: 'x' }])).toBe(true)
  expect(sameTime([newPanel, other])).toBe(false)
  expect(sameTime([newPanel, { ...newPanel, step: 1 }])).toBe(false)
})
