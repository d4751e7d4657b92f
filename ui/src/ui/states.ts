// The filter by state of a list. A tab selects one state, but a link may name several, as in `state=firing,pending`.
import { count } from './units'

const either = new Intl.ListFormat('en', { type: 'disjunction' })

/** The states that the URL selects, in the order of `all`. None means no filter. */
export function selectedStates<State extends string>(params: URLSearchParams, all: readonly State[]): State[] {
  const names = params.get('state')?.split(',') ?? []
  return all.filter((state) => names.includes(state))
}

/** A tab for each state that occurs, and one for the selection in any case. A tab's name is its value in the URL. */
export function stateTabs<State extends string>(
  all: readonly State[],
  selected: readonly State[],
  countOf: (states: readonly State[]) => number,
): { name: string; title: string }[] {
  const choices = [...all.map((state) => [state]), ...(selected.length > 1 ? [selected] : [])]
  return choices.flatMap((states) => {
    const name = states.join()
    const found = countOf(states)
    return found > 0 || name === selected.join() ? [{ name, title: `${count(found)} ${either.format(states)}` }] : []
  })
}
