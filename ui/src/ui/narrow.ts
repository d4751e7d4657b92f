// Whether the window is as narrow as a phone's, for layouts that CSS alone cannot change.
import { useEffect, useState } from 'preact/hooks'

/** The same width as in the style sheets. */
const NARROW = '(width <= 700px)'

export function useIsNarrow(): boolean {
  const [isNarrow, setIsNarrow] = useState(() => matchMedia(NARROW).matches)
  useEffect(() => {
    const media = matchMedia(NARROW)
    const update = () => setIsNarrow(media.matches)
    update()
    media.addEventListener('change', update)
    return () => media.removeEventListener('change', update)
  }, [])
  return isNarrow
}
