// The styles come first, so that a view's own rules win over the shared ones.
import './ui/base.css'
import { render } from 'preact'
import { App } from './app'
import { paramsOfPrometheus } from './prometheus'
import { escapeRenderedBidi } from './ui/bidi'
import { arriveAt } from './ui/router'

escapeRenderedBidi()

const translated = paramsOfPrometheus(new URL(location.href))
if (translated) arriveAt(translated)

const page = document.getElementById('page')
if (page) render(<App />, page)
