// Icons for buttons, in the text color. A button without text needs an `aria-label`.
const PATHS = {
  up: 'M8 12V4M4.5 7.500 8 4l3.500 3.500',
  down: 'M8 4v8M4.500 8.500 8 12l3.500-3.500',
  left: 'M10 3.500 5.500 8l4.500 4.500',
  right: 'M6 3.500 10.500 8 6 12.500',
  plus: 'M8 3.500v9M3.500 8h9',
  minus: 'M3.500 8h9',
  close: 'M4 4l8 8M12 4l-8 8',
  copy: 'M5.500 5.500h7v7h-7zM3.500 10.500v-7h7',
  eye: 'M1.500 8S4 3.500 8 3.500 14.500 8 14.500 8 12 12.500 8 12.500 1.500 8 1.500 8zM8 6.200a1.800 1.800 0 1 0 0 3.600 1.800 1.800 0 0 0 0-3.600z',
  hidden:
    'M2 2l12 12M6 4c3.800-1.500 7 1.600 8.500 4-.5.900-1.300 1.900-2.300 2.700M4 5.200A10 10 0 0 0 1.500 8C3 10.700 5.300 12.500 8 12.500c.8 0 1.600-.2 2.300-.5',
  calendar: 'M2.500 4h11v9.500h-11zM2.500 7h11M5.500 2.500V5M10.500 2.500V5',
  format: 'M3 4h10M5.500 8H13M5.500 12H10',
  tree: 'M3 3.500h6M5 3.500V12h8M5 7.750h8',
  history: 'M3 3v3.500h3.500M3.300 6.500A5.200 5.200 0 1 1 2.800 9M8 5v3.300l2.300 1.400',
  undo: 'M6 3 3 6l3 3M3 6h6.500a3.500 3.500 0 0 1 0 7H6',
  out: 'M7 3a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM10 10l3.500 3.500M5 7h4',
  keyboard: 'M1.500 4h13v8.500h-13zM4.500 7h.01M6.800 7h.01M9.200 7h.01M11.500 7h.01M5.500 10h5',
  sun: 'M8 5.200a2.800 2.800 0 1 0 0 5.600 2.800 2.800 0 0 0 0-5.600zM8 1.500v1.300M8 13.200v1.300M1.500 8h1.300M13.200 8h1.300M3.400 3.400l.9.9M11.700 11.700l.9.9M12.600 3.400l-.9.900M4.300 11.700l-.9.9',
  moon: 'M13 9.500A5.500 5.500 0 0 1 6.500 3a5.500 5.500 0 1 0 6.500 6.500z',
} as const

export type IconName = keyof typeof PATHS

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" width="16" height="16" aria-hidden="true">
      <path
        d={PATHS[name]}
        fill="none"
        stroke="currentColor"
        stroke-width="1.4"
        stroke-linecap="round"
        stroke-linejoin="round"
      />
    </svg>
  )
}

interface IconButtonProps {
  icon: IconName
  /** The tooltip, and the label for screen readers. */
  title: string
  onClick: () => void
  disabled?: boolean
  pressed?: boolean
}

export function IconButton({ icon, title, onClick, disabled, pressed }: IconButtonProps) {
  return (
    <button
      type="button"
      class="quiet icon"
      title={title}
      aria-label={title}
      aria-pressed={pressed}
      disabled={disabled}
      onClick={onClick}
    >
      <Icon name={icon} />
    </button>
  )
}
