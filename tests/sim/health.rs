//! The health check fails while a core is stuck, and only then.

use m3_io::liveness::STUCK_AFTER;
use m3_io::sim::{HostId, World};
use m3_io::{CoreId, time};
use m3_sim::client::Response;
use m3_sim::session::Session;
use std::rc::Rc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The ports and paths of all liveness and readiness checks.
const PROBES: [(u16, &str); 10] = [
    (7201, "/health"),
    (7201, "/-/healthy"),
    (7201, "/ready?writes=false&joined=true"),
    (7201, "/-/ready"),
    (7203, "/health"),
    (7203, "/-/healthy"),
    (7203, "/-/ready"),
    (6001, "/health"),
    (9002, "/health"),
    (9002, "/bootstrappedinplacementornoplacement"),
];

fn run<F: Future<Output = ()> + 'static>(script: impl FnOnce(Rc<World>) -> F) {
    Session::with(1, |session| {
        let settings = session.settings_mut();
        settings.config.aggregator_listen = Some(([127, 0, 0, 1], 6001).into());
        settings.config.probes_listen = Some(([127, 0, 0, 1], 9002).into());
        settings.config.scrub_every = Duration::from_secs(3600);
        settings.flush.check_every = SECOND;
        settings.tick_every = SECOND;

        let script = script(Rc::clone(session.world()));
        session.run(4, |_| script);
    });
}

/// Sends a health check. A connection that a stuck worker thread of the node has accepted gets no
/// response, so this retries on new connections.
async fn probe(port: u16, path: &str) -> Response {
    loop {
        if let Ok(Ok(response)) = time::timeout(SECOND / 50, crate::client(port).get(path)).await {
            return response;
        }
    }
}

async fn expect_healthy() {
    for (port, path) in PROBES {
        probe(port, path).await.assert_status(200);
    }
}

#[test]
fn every_probe_names_the_cores_that_are_stuck_until_they_run_again() {
    run(|world| async move {
        expect_healthy().await;
        for core in [1, 3] {
            world.block_core(HostId::FIRST, CoreId(core), 2 * STUCK_AFTER);
        }

        time::sleep(STUCK_AFTER - 2 * SECOND).await;
        probe(7203, "/-/healthy").await.assert_status(200);

        time::sleep(3 * SECOND).await;
        for (port, path) in PROBES {
            let response = probe(port, path).await;
            response.assert_status(503);
            let is_named =
                [0, 1, 2, 3].map(|at| response.text().contains(&format!("core {at} is")));
            assert_eq!(is_named, [false, true, false, true], "{port} {path}: {response}");
        }

        time::sleep(STUCK_AFTER).await;
        expect_healthy().await;
    });
}

#[test]
fn a_node_is_healthy_right_after_a_pause_even_if_its_cores_resume_one_by_one() {
    run(|world| async move {
        let pause = 100 * STUCK_AFTER;
        world.pause(HostId::FIRST, pause);
        world.block_core(HostId::FIRST, CoreId(2), pause + 3 * SECOND);

        time::sleep(pause).await;
        for _ in 0..40 {
            probe(7203, "/-/healthy").await.assert_status(200);
            time::sleep(SECOND / 10).await;
        }
    });
}

#[test]
fn a_core_that_is_busy_with_long_tasks_is_not_stuck() {
    run(|world| async move {
        for _ in 0..6 {
            world.block_core(HostId::FIRST, CoreId(1), STUCK_AFTER / 2);
            time::sleep(STUCK_AFTER / 2 - SECOND / 10).await;
            probe(7203, "/-/healthy").await.assert_status(200);
            time::sleep(SECOND / 5).await;
        }
    });
}
