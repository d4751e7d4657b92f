// Shows Unicode's direction controls as escapes. Applied, they let a label value read as another one, and reorder the
// text after it. Arabic and Hebrew letters need none of them.
import { options } from 'preact'

export const BIDI_CONTROLS = /[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g

/** The escape is PromQL's and JSON's, so a copied selector still matches. */
export function escapeBidi(text: string): string {
  return text.replace(BIDI_CONTROLS, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

function escapeTexts(content: unknown): unknown {
  if (typeof content === 'string') return escapeBidi(content)
  return Array.isArray(content) ? content.map(escapeTexts) : content
}

/** Escapes all text and tooltips that Preact renders, so that no view can forget it. */
export function escapeRenderedBidi(): void {
  const previous = options.vnode?.bind(options)
  options.vnode = (vnode) => {
    const props = vnode.props as { children?: unknown; title?: unknown }
    if (props.children) props.children = escapeTexts(props.children)
    if (props.title) props.title = escapeTexts(props.title)
    previous?.(vnode)
  }
}
