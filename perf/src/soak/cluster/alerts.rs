//! The webhook of Alertmanager, and what it must have received by the end of a run.

use crate::soak::listener::Response;
use crate::soak::node::items;
use serde_json::Value;
use std::sync::Mutex;

/// The alerts that must be notified exactly once, and never resolve.
const ALWAYS_FIRING: [&str; 2] = ["AlwaysFiring", "TenantAlwaysFiring"];
/// The alert that must fire and resolve once in each [`PERIOD_S`].
const PERIODIC: &str = "Periodic";
const PERIOD_S: f64 = 360.0;
/// The other alerts that may fire: the bundled heartbeat, and alerts that the short-lived pods or a
/// machine without `io_uring` cause.
const HARMLESS: [&str; 3] = ["M3ringHeartbeat", "M3ringSeriesChurn", "M3ringWithoutIoUring"];

#[derive(Default)]
pub(super) struct Notifications(Mutex<Vec<Value>>);

impl Notifications {
    pub(super) fn receive(&self, body: &[u8]) -> Response {
        let Ok(body) = serde_json::from_slice::<Value>(body) else { return Response::new(400, "") };
        self.0.lock().expect("no thread panicked").extend_from_slice(items(&body["alerts"]));
        Response::new(200, "")
    }

    /// Says which notifications are missing or too many after a run of `seconds`.
    pub(super) fn mistakes(&self, seconds: u64) -> Vec<String> {
        let alerts = self.0.lock().expect("no thread panicked");
        let is_named = |alert: &Value, name: &str| alert["labels"]["alertname"] == name;
        let states = |name: &str| {
            let named = alerts.iter().filter(|alert| is_named(alert, name));
            Vec::from_iter(named.filter_map(|alert| alert["status"].as_str()))
        };
        let mut mistakes = Vec::new();

        for name in ALWAYS_FIRING.into_iter().filter(|name| states(name) != ["firing"]) {
            mistakes.push(format!("{name}: {:?}", states(name)));
        }

        let periodic = states(PERIODIC);
        let fired = periodic.iter().filter(|state| **state == "firing").count();
        let has_repeat = periodic.windows(2).any(|pair| pair[0] == pair[1]);
        if has_repeat || (fired as f64 - seconds as f64 / PERIOD_S).abs() > 1.5 {
            mistakes.push(format!("{PERIODIC}: {periodic:?}"));
        }

        let expected = [&ALWAYS_FIRING[..], &HARMLESS, &[PERIODIC]].concat();
        for alert in alerts.iter().filter(|alert| alert["status"] == "firing") {
            if !expected.iter().any(|name| is_named(alert, name)) {
                mistakes.push(format!("{} fires: {}", alert["labels"], alert["annotations"]));
            }
        }
        mistakes
    }
}

#[cfg(test)]
mod tests {
    use super::Notifications;
    use serde_json::json;

    #[test]
    fn each_change_of_an_alert_is_notified_once() {
        let healthy = [
            ("AlwaysFiring", "firing"),
            ("TenantAlwaysFiring", "firing"),
            ("Periodic", "firing"),
            ("M3ringSeriesChurn", "firing"),
        ];
        let mistakes = |more: &[(&str, &str)], seconds| {
            let notifications = Notifications::default();
            for (name, status) in healthy.iter().chain(more) {
                let alert = json!({ "labels": { "alertname": name }, "status": status });
                notifications.receive(json!({ "alerts": [alert] }).to_string().as_bytes());
            }
            notifications.mistakes(seconds).len()
        };

        assert_eq!(mistakes(&[("Periodic", "resolved")], 360), 0);
        assert_eq!(mistakes(&[("Periodic", "resolved")], 3600), 1);
        assert_eq!(mistakes(&[("Periodic", "firing")], 360), 1);
        assert_eq!(mistakes(&[("AlwaysFiring", "resolved")], 360), 1);
        assert_eq!(mistakes(&[("TargetDown", "firing")], 360), 1);
    }
}
