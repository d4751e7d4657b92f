//! The permits of the pool for blocking calls, when callers stop waiting for their calls.

use std::time::Duration;

use super::*;
use crate::testing::on_each;
use crate::time::{sleep, timeout};

fn free_permits() -> usize {
    PERMITS.with_borrow(|permits| permits.reads.available())
}

#[test]
fn abandoned_calls_keep_their_permits_until_they_return() {
    on_each(|_| async {
        let (release, released) = flume::bounded::<()>(0);
        for _ in 0..3 * THREADS {
            let released = released.clone();
            let call = run(move || released.recv());
            assert!(timeout(Duration::from_millis(2), call).await.is_err());
        }
        assert_eq!(free_permits(), 0);

        // The threads for writes are still free, and the core does not spin.
        assert_eq!(write(async { 7 }).await, 7);

        drop(release);
        assert_eq!(run(|| 1).await, 1);
        while free_permits() < READS {
            sleep(Duration::from_millis(1)).await;
        }
    });
}

#[test]
fn an_abandoned_file_operation_keeps_its_permit_with_epoll() {
    let test = async {
        let (finish, finished) = crate::oneshot::<()>();
        assert!(timeout(Duration::from_millis(2), read(finished)).await.is_err());
        assert_eq!(free_permits(), READS - 1);

        finish.send(());
        while free_permits() < READS {
            sleep(Duration::from_millis(1)).await;
        }
    };
    crate::runtime::run_here(Driver::Epoll, test).unwrap();
}
