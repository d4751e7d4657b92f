// Builds the web UI into dist, with stable names and relative URLs, so that it also works under a proxy's path prefix.
import { defineConfig } from 'vite'

const node = process.env.M3RING_NODE ?? 'http://127.0.0.1:7201'

// The node's Content Security Policy, which `npm run preview` applies too.
export const policy = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "connect-src 'self'",
  "img-src 'self' data:",
  "font-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
].join('; ')

// The manual's pages are in the binary, not in dist.
const manual = '^/assets/(?!licenses).*\\.md$'

const paths = ['/api/', '/r2/', '/health', '/ready', '/metrics', '/render', '/functions', '/routes', '/-/', manual]
const proxy = Object.fromEntries(paths.map((path) => [path, node]))

const names = {
  entryFileNames: 'assets/app.js',
  chunkFileNames: 'assets/[name].js',
  assetFileNames: 'assets/[name][extname]',
}

export default defineConfig({
  base: './',
  server: { proxy },
  preview: { proxy, headers: { 'Content-Security-Policy': policy } },
  build: {
    target: 'es2022',
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    modulePreload: false,
    license: { fileName: 'assets/licenses.md' },
    rolldownOptions: { output: names },
  },
  worker: { format: 'es', rolldownOptions: { output: { ...names, entryFileNames: 'assets/[name].js' } } },
  test: { include: ['src/**/*.test.ts'] },
})
