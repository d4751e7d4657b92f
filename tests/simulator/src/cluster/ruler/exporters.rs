//! Serves the targets of the [`Sender`] over HTTP, for runs in which the nodes scrape the targets
//! themselves.

use super::sender::{Sender, TARGETS};
use crate::client::read_message;
use crate::cluster::now_ms;
use m3_io::net::{Options, TcpListener};
use m3_io::sim::HostId;
use m3_io::spawn;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::rc::Rc;

fn address() -> SocketAddr {
    SocketAddr::new(HostId::FIRST.ip(), 9100)
}

/// A scrape job that has two instances of each simulated application, with the labels `replica="a"`
/// and `replica="b"`.
pub(super) fn job() -> Value {
    let group = |number: usize| {
        let labels = json!({
            "instance": number.to_string(),
            "shift": (number / 2).to_string(),
            "replica": (["a", "b"][number % 2]),
            "__metrics_path__": format!("/{number}"),
        });
        json!({ "targets": [address().to_string()], "labels": labels })
    };
    let groups = Value::from_iter((0..2 * TARGETS).map(group));
    json!({ "job_name": "j", "scrape_interval": "2s", "static_configs": groups })
}

pub(super) async fn listen(sender: Rc<Sender>) {
    let listener = TcpListener::bind(address(), Options::default()).expect("the port is free");
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let sender = Rc::clone(&sender);

        spawn(async move {
            while let Some((head, _)) = read_message(&stream).await {
                let path = head.split(' ').nth(1).expect("a request has a path");
                let number: usize = path[1..].parse().expect("the path is a number");
                let level = u8::from(sender.levels.get()[number / 2][number % 2]);

                let body = format!("level {level}\nclock {}\n", now_ms());
                let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length";
                let _ = stream
                    .write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).into_bytes())
                    .await;
            }
        });
    }
}
