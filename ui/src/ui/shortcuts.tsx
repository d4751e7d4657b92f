// The list of keyboard and mouse shortcuts, and the two keys that work in every view: `?` and `/`.
import { Fragment } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { IconButton } from './icon'
import './shortcuts.css'

const MOD = navigator.userAgent.includes('Mac') ? 'Cmd' : 'Ctrl'

/** By where they apply: the keys, joined by `+`, and their effect. A part in lower case is an action of the mouse. */
const SHORTCUTS: Record<string, [keys: string, effect: string][]> = {
  'Outside of text fields': [
    ['?', 'Show this list'],
    ['/', 'Go to the expression or the search field'],
  ],
  'In an expression': [
    ['Enter', 'Run, or accept the selected suggestion'],
    [`${MOD}+Enter`, 'Run, even while suggestions are shown'],
    ['Shift+Enter', 'Insert a new line'],
    ['Ctrl+Space', 'Show suggestions'],
    ['Tab', 'Accept the selected suggestion'],
    ['Esc', 'Close the suggestions'],
    [`${MOD}+/`, 'Comment or uncomment a line of PromQL'],
    [`${MOD}+Z`, 'Undo'],
  ],
  'In a graph': [
    ['drag', 'Zoom in'],
    ['Shift+drag', 'Move the time range'],
    ['double-click', 'Return to the previous time range'],
    ['Arrow keys', 'Move the cursor'],
    ['click', 'Pin or unpin the tooltip'],
    ['Enter', 'Pin or unpin the tooltip'],
    ['Esc', 'Unpin the tooltip'],
  ],
  'In a legend': [
    ['click', 'Show only this series, or all again'],
    [`${MOD}+click`, 'Show or hide this series'],
  ],
  'On a label of a result table, pinned tooltip, alert or target': [['click', 'Copy its matcher, such as job="api"']],
}

/** The editor is in a shadow root, so the event's own target would be only its host. */
function isTyping(event: KeyboardEvent): boolean {
  const [target] = event.composedPath()
  return target instanceof HTMLElement && (target.isContentEditable || target.matches('input, select, textarea'))
}

function focusFirstField(): boolean {
  const found = document.querySelector<HTMLElement>('main :is(.editor, input[type=search])')
  const field = found?.shadowRoot?.querySelector<HTMLElement>('[contenteditable]') ?? found
  field?.focus()
  return field !== null
}

export function Shortcuts() {
  const [isOpen, setIsOpen] = useState(false)
  useLayoutEffect(() => {
    if (isOpen) return
    const press = (event: KeyboardEvent) => {
      if (event.ctrlKey || event.metaKey || isTyping(event)) return
      if (event.key === '?') setIsOpen(true)
      if (event.key === '/' && focusFirstField()) event.preventDefault()
    }
    addEventListener('keydown', press)
    return () => removeEventListener('keydown', press)
  }, [isOpen])
  return (
    <>
      <IconButton icon="keyboard" title="Keyboard shortcuts (?)" onClick={() => setIsOpen(true)} />
      {isOpen && <List onClose={() => setIsOpen(false)} />}
    </>
  )
}

function List({ onClose }: { onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => dialog.current?.showModal(), [])
  // Unlike removing the dialog, closing it returns the focus to where it was.
  const close = () => dialog.current?.close()
  return (
    <dialog
      ref={dialog}
      class="shortcuts"
      aria-label="Keyboard shortcuts"
      onClose={onClose}
      // The content covers the dialog, so only a click on the backdrop has the dialog as its target.
      onClick={({ target }) => target === dialog.current && close()}
    >
      <div>
        <div class="row">
          <h2 class="grow">Keyboard shortcuts</h2>
          <IconButton icon="close" title="Close" onClick={close} />
        </div>
        {Object.entries(SHORTCUTS).map(([place, shortcuts]) => (
          <section key={place}>
            <h3>{place}</h3>
            <dl>
              {shortcuts.map(([keys, effect]) => (
                <Fragment key={keys}>
                  <dt>{keys.split('+').map((key, at) => [at > 0 && ' + ', /^[a-z]/.test(key) ? key : <kbd>{key}</kbd>])}</dt>
                  <dd>{effect}</dd>
                </Fragment>
              ))}
            </dl>
          </section>
        ))}
      </div>
    </dialog>
  )
}
