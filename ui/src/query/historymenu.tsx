// The query history menu.
import { useEffect, useRef, useState } from 'preact/hooks'
import { IconButton } from '../ui/icon'
import { hasWords, wordsOf } from '../ui/search'
import { forget, readHistory } from './history'
import type { Language } from './state'

const SHOWN_MAX = 50

export function HistoryMenu({ language, onChoose }: { language: Language; onChoose: (expr: string) => void }) {
  const root = useRef<HTMLSpanElement>(null)
  const [open, setOpen] = useState(false)
  const [filter, setFilter] = useState('')
  useEffect(() => {
    if (!open) return
    root.current?.querySelector('input')?.focus()
    const leave = (event: Event) => {
      if (event.target instanceof Node && !root.current?.contains(event.target)) setOpen(false)
    }
    addEventListener('pointerdown', leave)
    addEventListener('focusin', leave)
    return () => {
      removeEventListener('pointerdown', leave)
      removeEventListener('focusin', leave)
    }
  }, [open])
  const close = () => {
    setOpen(false)
    root.current?.querySelector('button')?.focus()
  }
  const found = open ? readHistory(language).filter((one) => hasWords(one, wordsOf(filter))) : []
  return (
    <span class="menu" ref={root} onKeyDown={(event) => event.key === 'Escape' && close()}>
      <IconButton icon="history" title="Query history" pressed={open} onClick={() => setOpen(!open)} />
      {open && (
        <div class="menu-box" role="dialog" aria-label="Query history">
          <input
            type="search"
            placeholder="Search query history"
            aria-label="Search query history"
            value={filter}
            onInput={(event) => setFilter(event.currentTarget.value)}
          />
          {found.length === 0 && <p class="muted">None.</p>}
          {found.slice(0, SHOWN_MAX).map((expr) => (
            <button
              key={expr}
              type="button"
              class="quiet"
              onClick={() => {
                close()
                onChoose(expr)
              }}
            >
              <code>{expr}</code>
            </button>
          ))}
          {found.length > 0 && (
            <button
              type="button"
              class="quiet"
              onClick={() => {
                forget(language)
                close()
              }}
            >
              Clear history
            </button>
          )}
        </div>
      )}
    </span>
  )
}
