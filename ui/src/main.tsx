// The styles come first, so that a view's own rules win over the shared ones.
import './ui/base.css'
import { render } from 'preact'
import { App } from './app'
import { escapeRenderedBidi } from './ui/bidi'

escapeRenderedBidi()

const page = document.getElementById('page')
if (page) render(<App />, page)
