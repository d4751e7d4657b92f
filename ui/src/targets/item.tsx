// One target in the list, with its error. It expands to show its labels before relabeling, and each step.
import type { DroppedTarget, Target } from '../api/targets'
import { paramsOfQuery } from '../query/link'
import { seriesText } from '../query/text'
import { Pairs } from '../rules/item'
import { Link } from '../ui/router'
import { span } from '../ui/units'
import { WebLink } from '../ui/weblink'
import { Steps } from './steps'

interface ItemProps<T> {
  target: T
  open: boolean
  onToggle: () => void
}

interface ActiveProps extends ItemProps<Target> {
  nowMs: number
  showsOwner: boolean
}

export function ActiveItem({ target, nowMs, showsOwner, open, onToggle }: ActiveProps) {
  const { health, labels, owner, through, lastError, lastWriteError } = target
  const scrapedMs = Date.parse(target.lastScrape)
  return (
    <li>
      <div class="rule">
        <span>
          <span class={`tag ${health}`}>{health}</span>
        </span>
        <button type="button" class="quiet mono" aria-expanded={open} onClick={onToggle}>
          {target.scrapeUrl}
        </button>
        <span class="muted group">
          {owner === null ? 'no owner' : (showsOwner || through !== null) && `owner ${owner}`}
          {through !== null && <span class="tone-warn">, through {through}</span>}
        </span>
        <span class="muted" title="The last scrape">
          {scrapedMs > 0
            ? `${span(Math.max(0, Math.round((nowMs - scrapedMs) / 1000)))} ago, took ${span(target.lastScrapeDuration)}`
            : 'no known scrape'}
        </span>
        <span class="row">
          <WebLink url={target.globalUrl} title="The target's own page, in a new tab">
            Open
          </WebLink>
          <Link params={paramsOfQuery(seriesText({ __name__: 'up', ...labels }))}>Graph</Link>
        </span>
      </div>
      <Pairs labels={labels} />
      {lastError && <p class="notice bad">{lastError}</p>}
      {lastWriteError && <p class="notice warn">Not stored: {lastWriteError}</p>}
      {open && (
        <div class="detail">
          <p class="muted">
            Every {target.scrapeInterval}, with a timeout of {target.scrapeTimeout}. Labels before relabeling:
          </p>
          <Pairs labels={target.discoveredLabels} />
          <Steps target={target} />
        </div>
      )}
    </li>
  )
}

export function DroppedItem({ target, open, onToggle }: ItemProps<DroppedTarget>) {
  return (
    <li>
      <div class="rule">
        <span>
          <span class="tag">dropped</span>
        </span>
        <button type="button" class="quiet mono" aria-expanded={open} onClick={onToggle}>
          {target.discoveredLabels.__address__ ?? 'no address'}
        </button>
      </div>
      <Pairs labels={target.discoveredLabels} />
      {open && (
        <div class="detail">
          <Steps target={target} />
        </div>
      )}
    </li>
  )
}
