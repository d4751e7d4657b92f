// The list of rules with its filters.
import { useMemo, useState } from 'preact/hooks'
import { changed, type } from '../explore/params'
import { go } from '../ui/router'
import { wordsOf } from '../ui/search'
import { selectedStates, stateTabs } from '../ui/states'
import { More, sortRows } from '../ui/table'
import { Tabs } from '../ui/tabs'
import { counted } from '../ui/units'
import type { ViewProps } from '../views'
import { type Entry, inStates, ORDERS, search, STATES } from './entries'
import { Item } from './item'

const RULES_SHOWN = 100

interface ListProps extends ViewProps {
  entries: readonly Entry[]
  nowMs: number
  /** Whether to offer the filter by type. */
  hasTypes?: boolean
}

export function List({ params, entries, nowMs, hasTypes = false }: ListProps) {
  const text = params.get('search') ?? ''
  const kind = params.get('type') ?? ''
  const states = useMemo(() => selectedStates(params, STATES), [params])
  const order = ORDERS.find(({ name }) => name === params.get('order')) ?? ORDERS[0]
  const open = params.get('rule')
  const [shown, setShown] = useState(RULES_SHOWN)

  const found = useMemo(
    () => search(entries, wordsOf(text)).filter(({ rule }) => kind === '' || rule.type === kind),
    [entries, text, kind],
  )
  const listed = useMemo(() => sortRows(inStates(found, states), order.by, false), [found, states, order])
  const tabs = stateTabs(STATES, states, (some) => inStates(found, some).length)

  return (
    <section class="panel">
      <div class="row">
        <input
          type="search"
          class="grow"
          placeholder="Search names, groups, label=value…"
          aria-label="Search rules"
          value={text}
          onInput={(event) => type(params, 'search', event)}
        />
        {hasTypes && (
          <select aria-label="Type" value={kind} onChange={(event) => type(params, 'type', event)}>
            <option value="">All types</option>
            <option value="alerting">Alerting</option>
            <option value="recording">Recording</option>
          </select>
        )}
        <select aria-label="Order" value={order.name} onChange={(event) => type(params, 'order', event)}>
          {ORDERS.map(({ name, title }) => (
            <option key={name} value={name}>
              {title}
            </option>
          ))}
        </select>
      </div>
      <Tabs
        label="Rules by state"
        tabs={[{ name: '', title: counted(found.length, 'rule') }, ...tabs]}
        selected={states.join()}
        onSelect={(name) => go(changed(params, { state: name }))}
      />
      <ul aria-label="Rules">
        {listed
          .filter(({ key }, at) => at < shown || key === open)
          .map((entry) => (
            <Item
              key={entry.key}
              entry={entry}
              nowMs={nowMs}
              open={entry.key === open}
              onToggle={() => go(changed(params, { rule: entry.key === open ? '' : entry.key }))}
            />
          ))}
      </ul>
      {listed.length === 0 && <p class="muted">No rule matches the filters.</p>}
      <More shown={shown} total={listed.length} noun="rules" onShow={setShown} />
    </section>
  )
}
