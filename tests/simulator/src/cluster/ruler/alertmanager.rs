//! A model of Alertmanager, on the machine of the clients. As in the real one, an alert fires until
//! the `endsAt` of the notification that came last. It keeps its alerts while it is down.
//!
//! Always holds: an alert that has begun to fire ends only when its condition does.

use super::model::{Output, age_s};
use super::parse_time_ms;
use crate::client::read_message;
use crate::cluster::readers::list;
use crate::cluster::{Event, Simulation, now_ms};
use m3_io::net::{Options, TcpListener, TcpStream};
use m3_io::sim::HostId;
use m3_io::spawn;
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

const PORT: u16 = 9093;

#[derive(Default)]
pub(super) struct Alertmanager {
    alerts: RefCell<BTreeMap<Output, Alert>>,
    /// What a receiver gets: true for a page, and false for a resolution.
    pub(super) notifications: RefCell<BTreeMap<Output, Vec<bool>>>,
    is_down: Cell<bool>,
    pub(super) blocked: Cell<Option<HostId>>,
}

#[derive(Default)]
struct Alert {
    /// As it was sent last.
    json: Value,
    /// The latest start that any node has sent.
    starts_ms: i64,
    ends_ms: i64,
}

pub(super) fn address() -> SocketAddr {
    SocketAddr::new(HostId::FIRST.ip(), PORT)
}

pub(super) fn second_address() -> SocketAddr {
    SocketAddr::new(HostId::FIRST.ip(), PORT + 1)
}

impl Alertmanager {
    pub(super) fn is_firing(&self, alert: &Output) -> bool {
        self.alerts.borrow().get(alert).is_some_and(|known| known.ends_ms > now_ms())
    }

    /// Removes the alerts that have ended, and fails the run if one should still fire.
    pub(super) fn check_ended(&self, sim: &Simulation, how: &str) {
        let now_ms = now_ms();
        let mut alerts = self.alerts.borrow_mut();
        for (alert, known) in alerts.extract_if(.., |_, known| known.ends_ms <= now_ms) {
            self.notify(&alert, false);
            let incident = alert.incident(known.starts_ms);
            let lasts = incident.is_some()
                && incident == alert.incident(known.ends_ms + sim.plan.time_error_ms());
            assert!(
                !(lasts && sim.ruler.is_continuous.get()),
                "{alert:?} fires since {} s, and {how} at {} s while its condition holds",
                age_s(known.starts_ms),
                age_s(known.ends_ms)
            );
        }
    }

    fn notify(&self, alert: &Output, is_firing: bool) {
        tracing::info!(is_firing, "the receiver gets {alert:?}");
        self.notifications.borrow_mut().entry(alert.clone()).or_default().push(is_firing);
    }

    fn list(&self, sim: &Simulation) -> String {
        self.check_ended(sim, "expires");
        Value::from_iter(self.alerts.borrow().values().map(|known| known.json.clone())).to_string()
    }

    fn receive(&self, sim: &Simulation, notifications: &Value, sender: SocketAddr) {
        self.check_ended(sim, "expires");
        for sent in list(notifications) {
            let alert = Output::from_labels(|name| sent["labels"][name].as_str());
            let [starts_ms, ends_ms] = ["startsAt", "endsAt"].map(|key| parse_time_ms(&sent[key]));
            tracing::debug!("{sender} sends {alert:?}: {:?}", age_s(starts_ms)..age_s(ends_ms));
            assert!(starts_ms <= ends_ms, "an alert ends before it starts: {sent}");
            sim.count(Event::AlertReceived, 1);

            if ends_ms > now_ms() || self.is_firing(&alert) {
                let mut alerts = self.alerts.borrow_mut();
                if !alerts.contains_key(&alert) {
                    self.notify(&alert, true);
                }
                let known = alerts.entry(alert).or_default();
                known.json = sent.clone();
                known.starts_ms = known.starts_ms.max(starts_ms);
                known.ends_ms = ends_ms.max(now_ms());
            }
        }
        self.check_ended(sim, &format!("is resolved by {sender}"));
    }
}

pub(super) async fn listen(sim: Rc<Simulation>) {
    let listener = TcpListener::bind(address(), Options::default()).expect("the port is free");
    loop {
        let Ok((stream, sender)) = listener.accept().await else { continue };
        spawn(serve(Rc::clone(&sim), stream, sender));
    }
}

/// Another Alertmanager, which accepts everything and pages nobody.
pub(super) async fn listen_as_second() {
    let listener = TcpListener::bind(second_address(), Options::default()).expect("it is free");
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        spawn(async move {
            while read_message(&stream).await.is_some() {
                let response = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
                let _ = stream.write_all(response.as_bytes().to_vec()).await;
            }
        });
    }
}

async fn serve(sim: Rc<Simulation>, stream: TcpStream, sender: SocketAddr) {
    let alertmanager = &sim.ruler.alertmanager;
    while let Some((head, body)) = read_message(&stream).await {
        let is_listing = head.starts_with("GET /api/v2/alerts?filter=");
        assert!(is_listing || head.starts_with("POST /api/v2/alerts "), "Alertmanager gets {head}");
        if alertmanager.blocked.get().is_some_and(|host| host.ip() == sender.ip()) {
            return;
        }

        let (status, body) = match alertmanager.is_down.get() {
            true if sim.chance(500) => return,
            true => ("503 Service Unavailable", String::new()),
            false if is_listing => ("200 OK", alertmanager.list(&sim)),
            false => {
                let notifications = serde_json::from_slice(&body).expect("alerts are JSON");
                alertmanager.receive(&sim, &notifications, sender);
                ("200 OK", String::new())
            }
        };

        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let _ = stream.write_all(response.into_bytes()).await;
    }
}

/// Takes Alertmanager down at times until the faults end, too briefly for alerts to expire.
pub(super) async fn disturb(sim: Rc<Simulation>) {
    while !sim.is_calm.get() {
        sim.log_fault(Event::AlertmanagerOutage, ());
        sim.ruler.alertmanager.is_down.set(true);
        sim.pause(200, 3500).await;
        sim.ruler.alertmanager.is_down.set(false);
        sim.pause(5000, 15_000).await;
    }
}
