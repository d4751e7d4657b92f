//! The response of a scrape target. The first byte chooses the syntax and the options.

use crate::decoded::LIMITS;
use m3_formats::scrape::{Options, Parser, Piece, Syntax};

pub fn run(data: &[u8]) {
    let Some((first, body)) = data.split_first() else { return };
    let syntax = [Syntax::Text, Syntax::OpenMetrics, Syntax::Protobuf][usize::from(first & 3) % 3];
    let options = Options {
        honors_timestamps: first & 4 != 0,
        reads_native_histograms: first & 8 != 0,
        keeps_classic_histograms: first & 16 != 0,
        converts_classic_histograms: first & 32 != 0,
    };

    let mut parser = Parser::new(body, syntax, options, LIMITS);
    let mut has_more = true;
    while has_more {
        let mut piece = Piece::default();
        has_more = parser.read(&mut piece) == Ok(true);

        let Piece { keys, values, exemplars } = piece;
        assert_eq!(keys.iter().count(), values.floats.len());
        assert!(exemplars.iter().all(|(row, _)| *row < values.floats.len()));
        assert!(values.histograms.iter().all(|(_, histogram)| histogram.check().is_ok()));
        for (row, key) in keys.iter().enumerate() {
            assert_eq!(key.has_time(), values.time(row).is_some());
            assert!(key.labels().iter().all(|labels| labels.is_sorted_by(|a, b| a.0 < b.0)));
        }
    }

    let families = parser.metadata.decode().unwrap_or_default();
    assert!(families.is_sorted_by(|a, b| a.family < b.family));
}
