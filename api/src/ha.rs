//! HA pairs in requests: the election in the write path, and `/api/v1/status/ha`.

use super::{StatusHandler, WriteHandler, check_sees_all, not_ready};
use m3_coordinator::rewrite::{Removed, Rewritten};
use m3_dbnode::request::Destination;
use m3_ha::arbiter::Request;
use m3_ha::{Admission, HaStats, Pairs, Verdicts, status};
use m3_http::api::{ApiError, WriteCall};
use m3_metric::{Caller, Tenant, Timestamp, WriteBatch};
use m3_state::message::{HaRequest, NodeMessage};
use m3_status::problems::{Topic, texts};
use m3_telemetry::problems_of;

/// Removes the samples of a rewritten batch that are not to be stored.
pub(super) fn retain(
    rewritten: Rewritten,
    batch: &mut WriteBatch,
    verdicts: Option<Verdicts>,
) -> Removed {
    let Some(verdicts) = verdicts else { return rewritten.retain(batch, None) };
    let mut removed = rewritten.retain(batch, Some(&verdicts.elected));
    removed.not_elected -= verdicts.rejected.count;
    removed.rejected.bad += verdicts.rejected;
    removed
}

impl WriteHandler {
    /// For which times the senders of a rewritten batch are elected; `None` if it has none. It runs
    /// each time that a body is read, and calls `before_waiting` if it has to ask core 0.
    pub(super) async fn elect(
        &self,
        to: Destination,
        call: &WriteCall,
        rewritten: &Rewritten,
        batch: &WriteBatch,
        before_waiting: impl Fn(),
    ) -> Result<Option<Verdicts>, ApiError> {
        let Some(pairs) = self.pairs.as_ref().filter(|_| !rewritten.senders().is_empty()) else {
            return Ok(None);
        };

        let now = Timestamp(self.core.coordinator.now_ns());
        let catalog = self.core.coordinator.catalog();
        let namespace = catalog.namespaces.iter().find(|known| known.id == to.namespace);
        let namespace = namespace.ok_or_else(|| not_ready("the namespace was just deleted"))?;
        let admission = Admission {
            tenant: call.user.as_deref().map_or(Tenant::OPERATOR, |user| &user.tenant),
            now,
            accepted: namespace.options.accepted(now.0),
        };

        let ask = async |request: Request| {
            before_waiting();
            let claim = |back| NodeMessage::Ha(Box::new(HaRequest::Claim(request, back)));
            self.core.call_first_core(claim).await.ok()
        };
        let samples = (rewritten.senders(), rewritten.times(batch));
        pairs.judge(samples, &admission, ask).await.map(Some).map_err(not_ready)
    }

    /// This core's counters of HA pairs.
    #[must_use]
    pub fn ha_stats(&self) -> HaStats {
        self.pairs.as_ref().map(Pairs::stats).unwrap_or_default()
    }
}

impl StatusHandler {
    /// The status of HA pairs as JSON.
    pub(super) async fn ha_status(&self, caller: &Caller) -> Result<String, ApiError> {
        check_sees_all(caller)?;
        let list = |back| NodeMessage::Ha(Box::new(HaRequest::Elections(back)));
        let elections = if self.core.shared.settings.config.ha.is_enabled {
            self.core.call_first_core(list).await?
        } else {
            Vec::new()
        };
        let cores = self.core.core_stats().await?;
        let problems = texts(&problems_of(&cores), Topic::Ha);
        let cores: Vec<_> = cores.iter().map(|core| core.ha).collect();
        let config = &self.core.shared.settings.config.ha;
        Ok(status::describe(config, &cores, elections, &problems).to_string())
    }
}
