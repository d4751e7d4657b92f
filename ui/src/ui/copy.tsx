// Copies a text and confirms it: with a button, or by a click on the text itself.
import { useEffect, useState } from 'preact/hooks'
import { escapeBidi } from './bidi'
import { Icon } from './icon'

const FEEDBACK_MS = 1500

/** The clipboard API requires HTTPS or localhost; elsewhere this copies from a selected field. */
async function copy(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text)
    return true
  } catch {
    const field = document.createElement('textarea')
    field.value = text
    field.className = 'offscreen'
    document.body.append(field)
    field.select()
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- the only way without HTTPS
    const done = document.execCommand('copy')
    field.remove()
    return done
  }
}

interface CopyProps {
  text: string | (() => string)
  title?: string
  label?: string
}

/** A message that disappears by itself. */
function useFeedback() {
  const [message, setMessage] = useState<string | null>(null)
  useEffect(() => {
    if (message === null) return
    const timer = setTimeout(() => setMessage(null), FEEDBACK_MS)
    return () => clearTimeout(timer)
  }, [message])
  return [message, setMessage] as const
}

export function CopyButton({ text, title = 'Copy', label }: CopyProps) {
  const [message, setMessage] = useFeedback()
  const press = async () => {
    const done = await copy(typeof text === 'string' ? text : text())
    setMessage(done ? 'Copied' : 'Not copied')
  }
  return (
    <button type="button" class="quiet" title={title} aria-label={label ?? title} onClick={() => void press()}>
      <span aria-live="polite">{message ?? label ?? <Icon name="copy" />}</span>
    </button>
  )
}

/** Shows a message in the page's `CopyToast`. */
let showToast: ((message: string) => void) | undefined

/** The props of an element that copies the PromQL `text` on a click. Buttons would give a table thousands of tab stops. */
export function copyOnClick(text: string) {
  const escaped = escapeBidi(text)
  const onClick = ({ currentTarget }: Event) => {
    // Dragging over the element to select some of its text also ends in a click.
    const selection = getSelection()
    if (selection?.isCollapsed === false && selection.containsNode(currentTarget as Node, true)) return
    void copy(escaped).then((done) => showToast?.(done ? `Copied ${escaped}` : 'Not copied'))
  }
  return { class: 'copies', title: `Click to copy ${escaped}`, onClick }
}

/** Confirms the clicks of `copyOnClick`. */
export function CopyToast() {
  const [message, setMessage] = useFeedback()
  showToast = setMessage
  return <div aria-live="polite">{message !== null && <code class="toast">{message}</code>}</div>
}
