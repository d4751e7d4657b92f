//! Reads back what a client has written, for totals that continue from their last stored value.

use super::WindowEvaluator;
use crate::cluster::layout::Side;
use crate::fetch::namespace;
use crate::message::windows::WindowsError;
use m3_cluster::topology::ReadLevel;
use m3_io::boxed;
use m3_metric::Labels;
use m3_metric::fetch::StorageRestriction;
use std::collections::BTreeMap;

impl WindowEvaluator {
    /// The samples (milliseconds and value) that a majority has of these series, and perhaps of
    /// others. Those that a rule drops are among the inputs of downsampling.
    #[boxed]
    pub async fn written_values(
        &self,
        storage: Option<&StorageRestriction>,
        series: &[Labels],
        range_ns: (i64, i64),
    ) -> Result<BTreeMap<Labels, Vec<(i64, f64)>>, WindowsError> {
        let target = namespace(&self.node, storage)?.id;
        let catalog = self.node.catalog();
        let in_storage = (Side::Storage, ReadLevel::Majority);
        let mut places = vec![(in_storage, target)];
        if storage.is_none() && catalog.downsampling.is_used() {
            places.extend(catalog.downsampling.inputs.map(|inputs| (in_storage, inputs)));
            let cluster = self.fetcher.cluster.get().filter(|of| of.tier_routing().is_some());
            if let Some(tier) = cluster.and_then(|cluster| cluster.layout_of(Side::Tier)) {
                places.push(((Side::Tier, tier.window_level()), target));
            }
        }

        let mut found = BTreeMap::<_, Vec<(i64, f64)>>::new();
        for (side, namespace) in places {
            for one in self.read_values_on(side, namespace, series, range_ns).await? {
                found.entry(one.labels).or_default().extend(one.points);
            }
        }

        found.values_mut().for_each(|points| points.sort_by_key(|(ms, _)| *ms));
        Ok(found)
    }
}
