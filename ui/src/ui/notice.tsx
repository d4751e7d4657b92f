// Boxes for errors, warnings and information.
import type { ComponentChildren } from 'preact'
import { ApiError } from '../api/request'

export type Tone = 'bad' | 'warn' | 'info'

export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      {children}
    </div>
  )
}

/** Shows an error, if there is one. */
export function ErrorBox({ error, title, onRetry }: { error: unknown; title?: string; onRetry?: () => void }) {
  if (error === null || error === undefined) return null
  const kind = error instanceof ApiError ? error.kind : 'error'
  const text = error instanceof Error ? error.message : 'Unknown error.'
  return (
    <Notice tone="bad">
      <b>{title ?? kind.replaceAll('_', ' ')}</b> {text}
      {onRetry && (
        <button type="button" class="quiet" onClick={onRetry}>
          Retry
        </button>
      )}
    </Notice>
  )
}
