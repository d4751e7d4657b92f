//! Time zones for imports of CSV, from the database that Graphite's `tz` uses.

use m3_formats::import::csv;
use m3_graphite::time::Zone;

/// Finds a zone such as `Europe/Berlin`.
pub fn find(name: &str) -> Option<csv::Zone> {
    Zone::parse(name).ok().map(|zone| csv::Zone::new(move |ms| zone.offset_ms(ms)))
}
