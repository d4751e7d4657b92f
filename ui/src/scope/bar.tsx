// The selectors of namespace and tenant. Each appears only where there is something to choose.
import { useFetch } from '../ui/fetch'
import { go } from '../ui/router'
import type { ViewProps } from '../views'
import { type Choice, storageChoices, tenantChoices } from './choices'
import { readScope } from './scope'
import { useRole } from './user'
import './scope.css'

export function ScopeBar({ params }: ViewProps) {
  const scope = readScope(params)
  const { data: storages = [], busy } = useFetch('storages', storageChoices)
  const { data: tenants = [] } = useFetch(useRole() === 'operator' ? 'tenants' : null, tenantChoices)
  return (
    <div class="row scope" aria-busy={busy}>
      <Selector
        label="Namespace"
        unset="automatic"
        choices={storages}
        value={scope.storage}
        onChange={(storage) => go(params, { scope: { ...scope, storage } })}
      />
      <Selector
        label="Tenant"
        unset="all"
        choices={tenants}
        value={scope.tenant}
        onChange={(tenant) => go(params, { scope: { ...scope, tenant } })}
      />
    </div>
  )
}

interface SelectorProps {
  label: string
  /** The title of the empty value. */
  unset: string
  choices: readonly Choice[]
  value: string
  onChange: (value: string) => void
}

function Selector({ label, unset, choices, value, onChange }: SelectorProps) {
  const all = [{ value: '', title: unset }, ...choices]
  // A link can name what is not listed, and that applies too.
  if (!all.some((choice) => choice.value === value)) all.push({ value, title: value })
  if (all.length === 1) return null
  return (
    <label class="labeled">
      {label}
      <select
        class={value === '' ? '' : 'chosen'}
        value={value}
        onChange={({ currentTarget }) => onChange(currentTarget.value)}
      >
        {all.map((choice) => (
          <option key={choice.value} value={choice.value}>
            {choice.title}
          </option>
        ))}
      </select>
    </label>
  )
}
