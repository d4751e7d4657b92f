//! Signals, which core 0 handles for the whole node.

use m3_config::Config;
use m3_dbnode::DbNode;
use m3_http::api::ruler::{RulerAction, RulerCall};
use m3_io::mesh::Port;
use m3_io::signal::{Hangups, StopSignals};
use m3_io::{CoreId, spawn, time};
use m3_metric::Tenant;
use m3_state::message::NodeMessage;
use m3_state::ruler::RulerMessage;
use m3_state::scrape::ScrapeMessage;
use std::rc::Rc;
use std::time::Duration;

/// How long after the signal shutdown waits for flushes. Docker kills a process after ten seconds.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(8);

/// On SIGTERM or SIGINT, shuts the node down in steps:
///
/// 1. Hands the leadership of downsampling to another node.
/// 2. Flushes long commit logs, while the node still serves.
/// 3. Stops the servers of all cores, and stores what the line protocols have buffered.
/// 4. Flushes the rest if that is worthwhile, and closes the logs.
///
/// Each step ends on all cores before the next begins, because a write may involve two cores.
pub(super) fn stop_all(signals: StopSignals, port: Rc<Port<NodeMessage>>, node: Rc<DbNode>) {
    spawn(async move {
        match signals.first().await {
            Ok(signal) => tracing::info!(?signal, "stopping"),
            Err(error) => tracing::error!(%error, "cannot wait for signals: stopping"),
        }

        let until = time::now().plus(FLUSH_WAIT_MAX);
        let shorten_logs = async |bytes_max| {
            let sizes = port.call_all(|back| NodeMessage::ShortenLog(bytes_max, until, back)).await;
            sizes.into_iter().flatten().sum::<u64>()
        };

        // The call fails only if core 0 has stopped.
        let _ = port.call(CoreId::FIRST, NodeMessage::Withdraw).await;
        let bytes = shorten_logs(node.flusher.serving_bytes_max()).await;
        for step in [NodeMessage::Drain, NodeMessage::FinishLines] {
            // An error means that a core has stopped already, and has nothing left to do.
            let _ = port.call_all(step).await;
        }

        if node.flusher.is_worth_emptying(bytes) {
            let bytes = shorten_logs(0).await;
            tracing::info!(bytes, "left in the commit log for the next start to replay");
        }

        for core in port.peers() {
            let _ = port.send(core, NodeMessage::Close).await;
        }
    });
}

/// On SIGHUP, reads the scrape jobs and the rule files again. Other settings are read only at the
/// start. SIGHUP never stops the node, since a closing terminal sends it too.
pub(super) fn reload_on_hangups(port: Rc<Port<NodeMessage>>, config: &Config) {
    let has_rules = !config.ruler.files().is_empty() || config.operator.file.is_some();
    let mut hangups = match Hangups::new() {
        Ok(hangups) => hangups,
        Err(error) => return tracing::error!(%error, "cannot ignore SIGHUP: it ends the node"),
    };
    spawn(async move {
        let mut is_reported = false;
        while hangups.next().await.is_ok() {
            let jobs = port.call(CoreId::FIRST, |reply| ScrapeMessage::Reload(reply).into()).await;
            if has_rules {
                tracing::info!("SIGHUP: reading the rule files; other settings need a restart");
                let call = RulerCall { tenant: Tenant::default(), action: RulerAction::Reload };
                let message = |reply| NodeMessage::Ruler(Box::new(RulerMessage::Call(call, reply)));
                // A reload logs its own errors.
                let _ = port.call(CoreId::FIRST, message).await;
            } else if matches!(jobs, Ok(Ok(false))) && !std::mem::replace(&mut is_reported, true) {
                tracing::info!("SIGHUP is ignored: restart the node to read the configuration");
            }
        }
    });
}
