//! `--retention`: how long a standalone node keeps samples while no namespace says so.
//!
//! The value is not stored. A start without it keeps everything, and a shorter one only hides
//! samples at first, as any retention does (decision 0026).

use m3_config::Config;
use m3_dbnode::catalog::Catalog;
use m3_metric::Span;
use std::cell::Cell;

/// The configured retention.
pub(super) struct Retention {
    configured: Option<Span>,
    /// The retention of the namespace that overrides it, as last logged.
    overridden_by: Cell<Option<Span>>,
}

impl Retention {
    pub(super) fn new(config: &Config) -> Self {
        let ns = i64::try_from(config.retention.as_nanos()).unwrap_or(i64::MAX);
        Self { configured: (ns > 0).then_some(Span(ns)), overridden_by: Cell::new(None) }
    }

    /// Applies it to `catalog`, or warns once that a namespace overrides it.
    pub(super) fn apply(&self, catalog: Catalog) -> Catalog {
        let Some(configured) = self.configured else { return catalog };
        let catalog = catalog.with_retention(configured);
        let namespace = catalog.unaggregated();
        let own = namespace.registered.then_some(namespace.options.retention);
        let is_new = self.overridden_by.replace(own) != own;

        if let Some(retention) = own.filter(|_| is_new) {
            tracing::warn!(
                namespace = namespace.name,
                %retention,
                %configured,
                "--retention has no effect, because a namespace with its own retention was created \
                 through the API. Change that one with PUT /api/v1/services/m3db/namespace"
            );
        }
        catalog
    }
}
