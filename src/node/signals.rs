//! Signals, which core 0 handles for the whole node.

use m3_config::Config;
use m3_http::api::ruler::{RulerAction, RulerCall};
use m3_io::mesh::Port;
use m3_io::{CoreId, spawn};
use m3_metric::Tenant;
use m3_state::message::NodeMessage;
use m3_state::ruler::RulerMessage;
use std::rc::Rc;

/// On SIGTERM or SIGINT, hands downsampling over, has long logs flushed and then stops all cores:
/// first their servers, then what lines have left to be stored, and the logs after all are done,
/// because a write may involve two cores.
pub(super) fn stop_all(port: Rc<Port<NodeMessage>>) {
    spawn(async move {
        match m3_io::signal::terminate().await {
            Ok(signal) => tracing::info!(?signal, "stopping"),
            Err(error) => tracing::error!(%error, "cannot wait for signals: stopping"),
        }

        // Core 0 responds unless it has stopped.
        let _ = port.call(CoreId::FIRST, NodeMessage::Withdraw).await;
        for step in [NodeMessage::ShortenLog, NodeMessage::Drain, NodeMessage::FinishLines] {
            // A core that has stopped has nothing left to do.
            let _ = port.call_all(step).await;
        }

        for core in port.peers() {
            let _ = port.send(core, NodeMessage::Close).await;
        }
    });
}

/// On SIGHUP, reads the rule files again. The configuration is read only at the start, and a
/// terminal that closes must not stop the node.
pub(super) fn reload_on_hangups(port: Rc<Port<NodeMessage>>, config: &Config) {
    let has_rules = !config.ruler.files().is_empty();
    let mut hangups = match m3_io::signal::Hangups::new() {
        Ok(hangups) => hangups,
        Err(error) => return tracing::error!(%error, "cannot ignore SIGHUP: it ends the node"),
    };
    spawn(async move {
        let mut is_reported = false;
        while hangups.next().await.is_ok() {
            if has_rules {
                tracing::info!("SIGHUP: reading the rule files; other settings need a restart");
                let call = RulerCall { tenant: Tenant::default(), action: RulerAction::Reload };
                let message = |reply| NodeMessage::Ruler(Box::new(RulerMessage::Call(call, reply)));
                // A reload logs its own errors.
                let _ = port.call(CoreId::FIRST, message).await;
            } else if !std::mem::replace(&mut is_reported, true) {
                tracing::info!("SIGHUP is ignored: restart the node to read the configuration");
            }
        }
    });
}
