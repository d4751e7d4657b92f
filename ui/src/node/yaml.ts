// Makes the text of `status/config` readable. It documents each setting in comments, and has lists, such as all scrape
// jobs, as one line of JSON.

const COMMENT = /^\s*#/
const JSON_VALUE = /^( *)([\w.-]+): ([[{].*)$/
/** JavaScript may round it. */
const LARGE_INTEGER = /[:,[]-?\d{16,}[,\]}]/
/** Texts that need no quotes, unless YAML takes them for a boolean or null. */
const PLAIN = /^(?!(y|n|yes|no|on|off|true|false|null)$)[a-z_/][\w./-]*$/i

function scalar(value: unknown): string {
  return typeof value === 'string' && PLAIN.test(value) ? value : JSON.stringify(value)
}

function isNested(value: unknown): value is object {
  return typeof value === 'object' && value !== null && Object.keys(value).length > 0
}

const indented = (line: string) => `  ${line}`

function linesOfEntry([key, value]: [string, unknown]): string[] {
  const lines = linesOf(value)
  return isNested(value) ? [`${scalar(key)}:`, ...lines.map(indented)] : [`${scalar(key)}: ${lines.join('')}`]
}

function linesOf(value: unknown): string[] {
  if (!isNested(value)) return [scalar(value)]
  if (!Array.isArray(value)) return Object.entries(value).flatMap(linesOfEntry)
  return value.flatMap((item) => linesOf(item).map((line, at) => (at === 0 ? `- ${line}` : indented(line))))
}

function unfolded(line: string): string[] {
  const [, indent = '', key = '', json] = JSON_VALUE.exec(line) ?? []
  if (json === undefined || LARGE_INTEGER.test(json)) return [line]
  try {
    return linesOfEntry([key, JSON.parse(json)]).map((one) => indent + one)
  } catch {
    // YAML's flow style, which is not JSON.
    return [line]
  }
}

/** The same configuration in block style. */
export function readable(yaml: string, keepsComments: boolean): string {
  const lines = yaml.split('\n').filter((line) => keepsComments || !COMMENT.test(line))
  return lines.flatMap(unfolded).join('\n')
}
