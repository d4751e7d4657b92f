//! The limits and figures of tenants for which core 0 has the data: metric metadata and rules.

use super::core::Core;
use m3_cluster::tenants::Limit;
use m3_coordinator::metadata::{BYTES_MAX, Families, tenant_of};
use m3_io::time;
use m3_metric::family::FamilyMetadata;
use m3_status::problems::Topic;
use m3_telemetry::TenantStats;

impl Core {
    pub(super) fn set_time_of(&self, families: &mut Families) {
        let now_s = u64::try_from(time::wall_ns() / 1_000_000_000).unwrap_or(0);
        families.set_time(now_s, self.shared.settings.config.tenants.active_window);
    }

    /// Adds the metric metadata of one request.
    pub(super) fn add_sent_families(&self, mut new: Vec<FamilyMetadata>) {
        self.add_families(|known| {
            self.limit_families(known, &mut new);
            let dropped = known.dropped();
            let is_changed = known.add(new);

            if known.dropped() > dropped {
                let text = format!(
                    "metric metadata has reached its limit of {} MiB, so the sender that has most \
                     of it loses types and help texts. Samples are not affected",
                    BYTES_MAX >> 20
                );
                self.calls.noted_problems().note(Topic::Tenants, "metadata", text);
            }
            is_changed
        });
    }

    /// Applies `max_global_metadata_per_user`.
    fn limit_families(&self, known: &Families, new: &mut Vec<FamilyMetadata>) {
        let catalog = self.coordinator.catalog();
        let Some((tenancy, first)) = catalog.tenants.as_ref().zip(new.first()) else { return };
        let name = tenant_of(&first.labels, &tenancy.label).to_owned();
        let limits = tenancy.limits_of(&name);
        let Some(most) = limits.count(Limit::Metadata) else { return };

        let mut excess = known.take_excess(new, &tenancy.label, most);
        let account = &self.shared.queries.tenants.for_request(tenancy, &name).account;
        let is_first = account.exceeded(Limit::Metadata) == 0 && !excess.is_empty();
        account.note_exceeded(Limit::Metadata, excess.len() as u64);

        if !limits.is_enforced {
            new.append(&mut excess);
        } else if is_first {
            let present = format!("the metadata of {} further metrics is dropped", excess.len());
            tracing::warn!("{}", Limit::Metadata.error(&name, most, present));
        }
    }

    pub(super) fn tenant_stats(&self) -> TenantStats {
        let mut stats = TenantStats::default();
        let Some(control_plane) = &self.control_plane else { return stats };
        let mut families = control_plane.families.borrow_mut();
        self.set_time_of(&mut families);
        stats.is_file_bad = control_plane.are_overrides_bad();
        stats.dropped_metadata = families.dropped();

        let Some(tenancy) = &self.coordinator.catalog().tenants else { return stats };
        for (tenant, count) in families.counts(&tenancy.label) {
            stats.add_metadata(tenant, count);
        }
        let groups = self.ruler().manager.as_ref().map(|manager| manager.groups());
        for (id, group) in groups.iter().flat_map(|groups| groups.iter()) {
            if let Some(tenant) = id.tenant.get(&tenancy.label) {
                stats.add_rule_group(tenant, group.rules.len() as u64);
            }
        }
        stats
    }
}
