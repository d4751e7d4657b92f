// The layout around the views: menu, shortcuts, theme switch, links to the manual, and the view that the URL selects.
import { useEffect, useRef } from 'preact/hooks'
import { DocsLink } from './docs/link'
import { ScopeBar } from './scope/bar'
import { hasScope, readScope } from './scope/scope'
import { useRole, useUser } from './scope/user'
import { escapeBidi } from './ui/bidi'
import { CopyToast } from './ui/copy'
import { ScopeKey } from './ui/fetch'
import { Guard } from './ui/guard'
import { Notice } from './ui/notice'
import { Link, paramsOf, useRoute } from './ui/router'
import { Shortcuts } from './ui/shortcuts'
import { ThemeSwitch } from './ui/theme'
import { views } from './views'

export function App() {
  const route = useRoute()
  const view = views.find(({ name }) => name === route.view) ?? views[0]
  const more = view.titleOf?.(route.params) ?? ''
  useEffect(() => {
    document.title = `${more === '' ? view.title : escapeBidi(more)} – m3ring`
  }, [view, more])

  // On a phone the menu scrolls sideways.
  const menu = useRef<HTMLElement>(null)
  useEffect(() => {
    const showCurrent = () => {
      const current = menu.current?.querySelector<HTMLElement>('[aria-current]')
      if (current) menu.current?.scrollTo({ left: current.offsetLeft - menu.current.clientWidth / 2 })
    }
    showCurrent()
    addEventListener('resize', showCurrent)
    return () => removeEventListener('resize', showCurrent)
  }, [view])

  const scope = JSON.stringify(readScope(route.params))
  const role = useRole()
  const offered = views.filter(({ forOperators }) => !forOperators || role !== 'tenant')
  return (
    <>
      <header class="top">
        <span class="brand">
          <img src="./assets/icon.svg" alt="" width="20" height="20" />
          m3ring
        </span>
        <nav aria-label="Views" ref={menu}>
          {offered.map(({ name, title }) => (
            <Link key={name} params={route.last(name)} current={name === view.name}>
              {title}
            </Link>
          ))}
        </nav>
        <div class="top-buttons">
          <UserName />
          <Shortcuts />
          <ThemeSwitch />
        </div>
      </header>
      <main>
        {hasScope(view.name) && <ScopeBar params={route.params} />}
        <ScopeKey.Provider value={scope}>
          <Guard key={view.name} resetKey={scope}>
            {offered.includes(view) ? <view.component params={route.params} /> : <NotForTenants />}
          </Guard>
        </ScopeKey.Provider>
      </main>
      <CopyToast />
      {view.help && (
        <footer class="row muted">
          Docs:
          {view.help.map((topic) => (
            <DocsLink key={topic} topic={topic} />
          ))}
        </footer>
      )}
    </>
  )
}

function UserName() {
  const user = useUser()
  if (!user?.name) return null
  return (
    <span class="user muted" title={`Logged in as ${user.name}, with the permissions: ${user.permissions.join(', ')}`}>
      {user.name}
    </span>
  )
}

function NotForTenants() {
  return (
    <Notice tone="info">
      This view covers all tenants, and you see only your own series. See their{' '}
      <Link params={paramsOf('tenants')}>usage and limits</Link> or their{' '}
      <Link params={paramsOf('explore', { part: 'series' })}>cardinality</Link>.
    </Notice>
  )
}
