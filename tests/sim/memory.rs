//! The memory that a node keeps, by the counts of its allocator.

use crate::meter::run_metered;
use m3_config::Config;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{Meter, Rng};

const SERIES: i64 = 100;
const SAMPLES: i64 = 100;
const REQUESTS: i64 = 10;

/// Random values, which take at least six bytes each.
fn body(number: i64, first_ms: i64) -> Vec<u8> {
    let mut rng = Rng::new(number as u64);
    let mut writer = WriteRequestWriter::default();
    for series in 0..SERIES {
        let sample = |at| (first_ms + number * SAMPLES + at, rng.next_u64() as f64 / 7.0);
        let samples: Vec<_> = (0..SAMPLES).map(sample).collect();
        writer.push(&[("__name__", "again"), ("n", &series.to_string())], &samples);
    }
    writer.body()
}

#[test]
fn samples_sent_again_take_no_memory() {
    for cores in [1, 2] {
        let config = Config { memory_limit: 1 << 30, ..Config::default() };
        let grown = run_metered(cores, &config, async |mut client, meter| {
            let first_ms = m3_sim::now_ms() - 60_000;
            let mut grown = Vec::new();
            for _ in 0..3 {
                let before = meter.resident_bytes();
                for number in 0..REQUESTS {
                    let response = client.write(&[], &body(number, first_ms)).await;
                    response.expect("a response").assert_status(200);
                }
                grown.push(meter.resident_bytes().saturating_sub(before));
            }
            grown
        });

        let samples = (SERIES * SAMPLES * REQUESTS) as u64;
        assert!(grown[0] > 6 * samples, "{cores} cores: {grown:?}");
        assert!(grown[1] + grown[2] < samples, "{cores} cores: {grown:?}");
    }
}
