//! A wall clock that is wrong for a while, as after a power loss, until NTP has set it.

use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::EPOCH_NS;
use m3_io::time;
use m3_sim::client::Client;
use m3_sim::session::Session;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
/// Hours of samples.
const HOURS: i64 = 20 * 24;
const NAMESPACE: &str = r#"{"name":"default","options":{"coldWritesEnabled":true,"retentionOptions":{
    "retentionPeriodDuration":"720h","blockSizeDuration":"12h","bufferFutureDuration":"2m",
    "bufferPastDuration":"10m"}}}"#;
const AGGREGATED: &str = r#"{"name":"hours","options":{"retentionOptions":{
    "retentionPeriodDuration":"1440h","blockSizeDuration":"12h","bufferFutureDuration":"2m",
    "bufferPastDuration":"10m"},"aggregationOptions":{"aggregations":[{"aggregated":true,
    "attributes":{"resolutionDuration":"1h","downsampleOptions":{"all":true}}}]}}}"#;

/// Writes one sample for each of these hours before `now_ms` to four series.
async fn write(client: &mut Client, now_ms: i64, hours: std::ops::Range<i64>) {
    let mut body = WriteRequestWriter::default();
    let samples: Vec<_> = hours.rev().map(|ago| (now_ms - ago * HOUR_MS, ago as f64)).collect();
    for level in ["1", "2", "3", "4"] {
        body.push(&[("__name__", "water"), ("level", level)], &samples);
    }
    client.write(&[], &body.body()).await.expect("the node responds").assert_status(200);
}

/// The samples of the three weeks before the simulated world began.
async fn count(client: &mut Client) -> String {
    let now_s = EPOCH_NS / 1_000_000_000;
    let path = format!("/api/v1/query?query=sum(count_over_time(water[21d]))&time={now_s}");
    let response = client.get(&path).await.expect("the node responds").text();
    response.rsplit('"').nth(1).unwrap_or_default().to_owned()
}

/// Whether the samples are in memory or in files, and whether something is sent that has the wrong
/// time, too: history is there when the clock is right again.
#[test]
#[ignore = "system"]
fn history_survives_a_clock_that_is_ahead() {
    for (seed, cores) in [(1, 1), (2, 2), (3, 3)] {
        Session::with(seed, |session| {
            let all = (4 * HOURS).to_string();
            let now_ms = EPOCH_NS / 1_000_000;
            let ahead = Duration::from_secs(45 * 86_400);
            session.settings_mut().flush.log_bytes_max = if seed == 1 { 1 << 40 } else { 1 << 10 };

            let world = session.world().clone();
            let wanted = all.clone();

            session.run(cores, |mut client| async move {
                let path = "/api/v1/services/m3db/namespace";
                client.post(path, NAMESPACE.as_bytes()).await.unwrap().assert_status(200);

                // Queries choose this namespace for what has expired in the other.
                client.post(path, AGGREGATED.as_bytes()).await.unwrap().assert_status(200);
                write(&mut client, now_ms, 0..HOURS).await;
                time::sleep(Duration::from_secs(5)).await;
                assert_eq!(count(&mut client).await, wanted);

                world.set_clock(ahead);
                time::sleep(Duration::from_secs(12)).await;
                assert_eq!(count(&mut client).await, wanted, "a wrong clock hides nothing");

                write(&mut client, time::wall_ns() / 1_000_000, 0..1).await;
                time::sleep(Duration::from_secs(12)).await;
                world.set_clock(Duration::ZERO);
                time::sleep(Duration::from_secs(2)).await;
                assert_eq!(count(&mut client).await, wanted);

                // The node exits and starts while the clock is wrong.
                world.set_clock(ahead);
            });

            let world = session.world().clone();
            session.run(cores, |mut client| async move {
                time::sleep(Duration::from_secs(12)).await;
                world.set_clock(Duration::ZERO);
                time::sleep(Duration::from_secs(2)).await;
                assert_eq!(count(&mut client).await, all);
            });
        });
    }
}
