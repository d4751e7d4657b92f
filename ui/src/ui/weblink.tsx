// Links to other sites. Their addresses come from users and discoveries, so no scheme but HTTP and HTTPS gets one.
import type { ComponentChildren } from 'preact'

const WEB_URL = /^https?:\/\/\S+$/i

interface WebLinkProps {
  url: string
  /** What to show if `url` is not a web address. */
  otherwise?: string
  title?: string
  children: ComponentChildren
}

export function WebLink({ url, otherwise, title, children }: WebLinkProps) {
  if (!WEB_URL.test(url)) return otherwise
  return (
    <a href={url} title={title} target="_blank" rel="noopener noreferrer">
      {children}
    </a>
  )
}
