//! Carbon: each chunk of lines becomes one write per target of the rules.

use super::LineStore;
use m3_config::CarbonConfig;
use m3_formats::carbon::rules::Target;
use m3_formats::carbon::{Carbon, Samples};
use m3_lines::server::Handler;
use m3_metric::fetch::StorageRestriction;
use m3_metric::{Timestamp, WriteBatch};
use std::cell::RefCell;
use std::rc::Rc;

/// Maximum number of batch sets that are kept for reuse.
const SPARE_MAX: usize = 4;
/// A batch is reused only if its label buffer is at most this large.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// Receives samples of carbon's senders, as lines or pickled.
pub(super) struct CarbonHandler {
    is_pickled: bool,
    shared: Rc<Shared>,
}

struct Shared {
    reader: RefCell<Carbon>,
    targets: Vec<Target>,
    store: Rc<LineStore>,
    spare: RefCell<Vec<Samples>>,
}

impl CarbonHandler {
    /// Creates a handler for plaintext lines.
    pub(super) fn new(config: &CarbonConfig, store: Rc<LineStore>) -> Self {
        let rules = config.read_rules();
        let targets = rules.targets().to_vec();
        let reader = RefCell::new(Carbon::new(rules, config.cleanup));
        let shared = Shared { reader, targets, store, spare: RefCell::default() };
        Self { is_pickled: false, shared: Rc::new(shared) }
    }

    /// A handler for pickled messages that shares this handler's state.
    pub(super) fn for_pickles(&self) -> Self {
        Self { is_pickled: true, shared: Rc::clone(&self.shared) }
    }
}

impl Handler for CarbonHandler {
    async fn handle(&self, part: &[u8]) {
        let Shared { reader, targets, store, spare } = &*self.shared;
        let now = Timestamp(store.coordinator.now_ns());
        let mut samples = spare.borrow_mut().pop().unwrap_or_default();
        if self.is_pickled {
            reader.borrow_mut().read_pickles(part, now, &mut samples);
        } else {
            reader.borrow_mut().read_lines(part, now, &mut samples);
        }

        let taken: usize = samples.batches.iter().map(|batch| batch.samples.len()).sum();
        store.count(|counts| {
            counts.taken += taken as u64;
            counts.unwanted += samples.unmatched;
        });
        store.skip("carbon", std::mem::take(&mut samples.skipped));

        for (target, batch) in targets.iter().zip(&mut samples.batches) {
            if !batch.samples.is_empty() {
                append(store, target, batch).await;
            }
        }

        samples.clear();
        let is_small = |batch: &WriteBatch| batch.buffer.capacity() <= SPARE_BYTES_MAX;
        let mut spare = spare.borrow_mut();
        if spare.len() < SPARE_MAX && samples.batches.iter().all(is_small) {
            spare.push(samples);
        }
    }
}

async fn append(store: &LineStore, target: &Target, batch: &mut WriteBatch) {
    match target {
        Target::Downsampler => store.append(None, batch).await,
        Target::Namespaces(policies) => {
            for policy in policies {
                let mut copy = WriteBatch::default();
                copy.buffer.clone_from(&batch.buffer);
                copy.samples.clone_from(&batch.samples);
                let storage = StorageRestriction::Aggregated(*policy);
                store.append(Some(&storage), &mut copy).await;
            }
            batch.clear();
        }
    }
}
