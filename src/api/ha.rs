//! HA pairs in requests: the election in the write path, and `/api/v1/status/ha`.

use super::{CallHandler, check_sees_all, not_ready};
use crate::ha::arbiter::Request;
use crate::ha::{Admission, HaStats, Pairs, status};
use crate::message::{HaRequest, NodeMessage};
use m3_coordinator::rewrite::{Removed, Rewritten};
use m3_dbnode::request::Destination;
use m3_http::api::{ApiError, WriteCall};
use m3_metric::{Caller, Timestamp, WriteBatch};

impl CallHandler {
    /// Removes the samples of a rewritten batch that are not to be stored. It runs each time that
    /// a body is read, and calls `before_waiting` if it has to ask core 0.
    pub(super) async fn elect(
        &self,
        (to, call): (Destination, &WriteCall),
        rewritten: Rewritten,
        batch: &mut WriteBatch,
        before_waiting: impl Fn(),
    ) -> Result<Removed, ApiError> {
        let Some(pairs) = self.pairs.as_ref().filter(|_| !rewritten.senders().is_empty()) else {
            return Ok(rewritten.retain(batch, None));
        };
        let (now, catalog) = (Timestamp(self.coordinator.now_ns()), self.coordinator.catalog());
        let namespace = catalog.namespaces.iter().find(|known| known.id == to.namespace);
        let namespace = namespace.ok_or_else(|| not_ready("the namespace was just deleted"))?;
        let admission = Admission {
            tenant: call.user.as_deref().map_or(&[][..], |user| &user.labels),
            now,
            accepted: namespace.options.accepted(now.0),
        };
        let ask = async |request: Request| {
            before_waiting();
            let claim = |back| NodeMessage::Ha(Box::new(HaRequest::Claim(request, back)));
            self.call_first_core(claim).await.ok()
        };
        let samples = (rewritten.senders(), rewritten.times(batch));
        let verdicts = pairs.judge(samples, &admission, ask).await.map_err(not_ready)?;
        let mut removed = rewritten.retain(batch, Some(&verdicts.elected));
        removed.not_elected -= verdicts.rejected.count;
        removed.rejected.bad += verdicts.rejected;
        Ok(removed)
    }

    /// This core's counters of HA pairs.
    #[must_use]
    pub fn ha_stats(&self) -> HaStats {
        self.pairs.as_ref().map(Pairs::stats).unwrap_or_default()
    }

    /// The status of HA pairs as JSON.
    pub(super) async fn ha_status(&self, caller: &Caller) -> Result<String, ApiError> {
        check_sees_all(caller)?;
        let list = |back| NodeMessage::Ha(Box::new(HaRequest::Elections(back)));
        let elections = match self.pairs {
            Some(_) => self.call_first_core(list).await?,
            None => Vec::new(),
        };
        let cores: Vec<_> = self.core_stats().await?.iter().map(|core| core.ha).collect();
        Ok(status::describe(&self.shared.settings.config.ha, &cores, elections).to_string())
    }
}
