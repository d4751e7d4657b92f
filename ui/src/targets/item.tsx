// One target in the list, with its error. It expands to show its labels before relabeling.
import type { DroppedTarget, Target } from '../api/targets'
import { paramsOfQuery } from '../query/link'
import { seriesText } from '../query/text'
import { Pairs } from '../rules/item'
import { Link } from '../ui/router'
import { span } from '../ui/units'

interface ActiveProps {
  target: Target
  nowMs: number
  open: boolean
  onToggle: () => void
}

export function ActiveItem({ target, nowMs, open, onToggle }: ActiveProps) {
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
          {owner === null ? 'no owner' : `owner ${owner}`}
          {through !== null && <span class="tone-warn">, through {through}</span>}
        </span>
        <span class="muted" title="The last scrape">
          {scrapedMs > 0
            ? `${span(Math.max(0, Math.round((nowMs - scrapedMs) / 1000)))} ago, took ${span(target.lastScrapeDuration)}`
            : 'no known scrape'}
        </span>
        <span class="row">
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
        </div>
      )}
    </li>
  )
}

export function DroppedItem({ target }: { target: DroppedTarget }) {
  return (
    <li>
      <p class="mono">{target.discoveredLabels.__address__}</p>
      <Pairs labels={target.discoveredLabels} />
    </li>
  )
}
