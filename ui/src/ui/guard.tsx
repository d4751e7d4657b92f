// An error boundary, so that an exception in one view does not blank the whole UI.
import { Component, type ComponentChildren } from 'preact'
import { ErrorBox } from './notice'

interface GuardProps {
  /** A change clears the error. Unlike `key`, it leaves working children their state. */
  resetKey: string
  children: ComponentChildren
}

export class Guard extends Component<GuardProps, { error: unknown }> {
  override state: { error: unknown } = { error: null }

  static override getDerivedStateFromError(error: unknown) {
    return { error }
  }

  override componentDidUpdate({ resetKey }: GuardProps) {
    if (resetKey !== this.props.resetKey && this.state.error !== null) this.setState({ error: null })
  }

  override render() {
    if (this.state.error === null) return this.props.children
    return <ErrorBox error={this.state.error} onRetry={() => this.setState({ error: null })} />
  }
}
