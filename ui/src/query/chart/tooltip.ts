// The graph's tooltip. It updates the DOM directly, since rendering on every mouse move would stutter.
import { escapeBidi } from '../../ui/bidi'
import { copyOnClick } from '../../ui/copy'
import { matcherText } from '../text'
import type { Hit } from './layer'

const LABELS_MAX = 20
const GAP = 14

function element(name: string, kind: string, text = ''): HTMLElement {
  const made = document.createElement(name)
  made.className = kind
  made.textContent = escapeBidi(text)
  return made
}

function labelElement(name: string, value: string): HTMLElement {
  const { class: kind, title, onClick } = copyOnClick(matcherText(name, value))
  return Object.assign(element('dd', kind, value), { title, onclick: onClick })
}

export class Tooltip {
  private readonly box = element('div', 'tip')
  private readonly mark = element('div', 'tip-mark')
  private shown = ''
  private held = false

  private over = document.body

  constructor() {
    this.box.setAttribute('role', 'status')
    // Clicks in the tooltip must not reach the graph.
    for (const kind of ['mousedown', 'click', 'dblclick'])
      this.box.addEventListener(kind, (event) => event.stopPropagation())
    this.hide()
  }

  /** Moves the tooltip into another graph, so that a pinned one survives a refresh. */
  moveTo(over: HTMLElement): void {
    this.over = over
    over.append(this.mark, this.box)
  }

  /** Pins the tooltip so that its text can be copied, or unpins it. */
  hold(held = !this.held): void {
    this.held = held && !this.box.hidden
    this.box.classList.toggle('held', this.held)
  }

  hide(): void {
    if (this.held) return
    this.box.hidden = true
    this.mark.hidden = true
  }

  show(time: string, hit: Hit): void {
    if (this.held) return
    const { left, top, color, value, title, rows } = hit
    const text = JSON.stringify([time, value, title, rows])
    if (text !== this.shown) {
      this.shown = text
      this.fill(time, hit)
    }
    this.mark.hidden = false
    this.mark.style.transform = `translate(${left}px, ${top}px)`
    this.mark.style.background = color
    this.box.hidden = false
    const { clientWidth, clientHeight } = this.over
    const beside = left + GAP + this.box.offsetWidth <= clientWidth ? left + GAP : left - GAP - this.box.offsetWidth
    const x = Math.max(-40, Math.min(beside, clientWidth - this.box.offsetWidth))
    const y = Math.max(0, Math.min(top - 20, clientHeight - this.box.offsetHeight))
    this.box.style.transform = `translate(${Math.round(x)}px, ${Math.round(y)}px)`
  }

  private fill(time: string, { color, value, title, rows, isSeries }: Hit): void {
    const head = element('div', 'tip-value')
    const swatch = element('span', 'swatch')
    swatch.style.background = color
    head.append(swatch, element('b', '', value), element('span', '', title))
    const list = element('dl', '')
    for (const [name, text] of rows.slice(0, LABELS_MAX)) {
      list.append(element('dt', '', name), isSeries ? labelElement(name, text) : element('dd', '', text))
    }
    if (rows.length > LABELS_MAX) list.append(element('dt', '', `and ${rows.length - LABELS_MAX} more`))
    this.box.replaceChildren(
      element('div', 'muted', time),
      head,
      list,
      element('div', 'tip-help', 'Click to pin.'),
    )
  }
}
