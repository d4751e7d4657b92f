//! Calls that hang, on real threads and in a simulated world.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::sim::World;
use crate::testing::on_each;
use crate::{file, join_all, run_blocking, spawn_join};

const PATIENCE: Duration = Duration::from_secs(600);

#[test]
fn calls_that_hang_take_nothing_from_the_pool_or_from_other_subjects() {
    on_each(|_| async {
        let (release, released) = flume::bounded::<()>(0);
        let hang = async |number: usize| {
            let released = released.clone();
            let subject = format!("hanging {number}");
            run(&subject, Duration::from_millis(5), move || released.recv()).await
        };
        let results = join_all((0..40).map(hang)).await;
        assert!(results.iter().all(|result| matches!(result, Err(CallError::Overdue(_)))));

        assert_eq!(run_blocking(|| 1).await, 1);
        assert!(!file::list_dir(env!("CARGO_MANIFEST_DIR")).await.unwrap().is_empty());
        assert_eq!(run("healthy", PATIENCE, || 2).await.unwrap(), 2);

        let is_listed = || overdue_calls().iter().any(|call| call.subject.starts_with("hanging"));
        assert!(is_listed());
        drop(release);
        while is_listed() {
            time::sleep(Duration::from_millis(1)).await;
        }
    });
}

#[test]
fn calls_of_one_subject_take_turns() {
    on_each(|_| async {
        let running = Arc::new(AtomicUsize::new(0));
        let call = async |_| {
            let running = Arc::clone(&running);
            let work = move || {
                let others = running.fetch_add(1, Ordering::SeqCst);
                blocking::sleep(Duration::from_millis(1));
                running.fetch_sub(1, Ordering::SeqCst);
                others
            };
            run("shared", PATIENCE, work).await.unwrap()
        };
        assert_eq!(join_all((0..10).map(call)).await, [0; 10]);
    });
}

#[test]
fn a_file_that_hangs_for_a_day_has_few_calls_and_is_read_once_it_is_back() {
    let world = World::new(1);
    let path = Path::new("/token");
    let calls = Arc::new(AtomicUsize::new(0));
    let host = std::rc::Rc::clone(&world);

    let test = async move {
        file::replace_file(path, b"secret".to_vec()).await.unwrap();
        host.hang_reads(|path| path == Path::new("/token"));

        let begun = time::now();
        let mut waited = Duration::ZERO;
        while time::now().since(begun) < Duration::from_secs(24 * 3600) {
            let calls = Arc::clone(&calls);
            let asked = time::now();
            let work = move || {
                calls.fetch_add(1, Ordering::Relaxed);
                blocking::read_file(path, 100)
            };
            let error = run("/token", FILE_TIMEOUT, work).await.unwrap_err();
            assert_eq!(error.to_string(), "reading /token has not finished within 10s");
            waited += time::now().since(asked);
            time::sleep(Duration::from_secs(7)).await;
        }
        assert_eq!(calls.load(Ordering::Relaxed), CALLS_PER_SUBJECT_MAX);
        assert!(waited < FILE_TIMEOUT * 13, "callers have waited for {waited:?}");
        assert_eq!(overdue_calls().len(), 1);

        host.hang_reads(|_| false);
        time::sleep(Duration::from_secs(1)).await;
        assert_eq!(read_file(path, 100).await.unwrap(), b"secret");
        assert_eq!(overdue_calls(), []);
    };
    world.enter(|| {
        let test = spawn_join(test);
        world.run(|| !test.is_finished());
    });
}

#[test]
fn a_call_that_never_returns_does_not_block_its_subject_for_ever() {
    on_each(|_| async {
        let timeout = Duration::from_millis(5);
        let (release, released) = flume::bounded::<()>(0);
        assert!(run("replaced", timeout, move || released.recv()).await.is_err());

        while run("replaced", timeout, || ()).await.is_err() {
            time::sleep(timeout).await;
        }
        assert!(overdue_calls().iter().all(|call| call.subject != "replaced"));
        drop(release);
    });
}

#[test]
fn a_thread_that_is_not_a_core_gives_up_on_a_call() {
    let (_release, released) = flume::bounded::<()>(0);
    assert_eq!(run_and_wait(Duration::from_millis(5), move || released.recv()), None);
    assert_eq!(run_and_wait(PATIENCE, || 1), Some(1));
}

/// Simulates an unmount: a symbolic link to `/proc` looks like a mount point, and is then replaced
/// by an empty directory.
#[test]
fn files_that_were_unmounted_are_not_taken_for_deleted() {
    let dir = m3_testing::TempDir::new("mounts");
    let mount = dir.path().join("mount");
    let check = |name: &str| check_mounted(&mount.join(name), &[mount.join(name)]);
    let link = dir.path().join("link");
    let check_link = || check_mounted(&dir.path().join("*"), &[link.clone(), mount.clone()]);

    std::os::unix::fs::symlink("/proc", &mount).unwrap();
    std::os::unix::fs::symlink("mount/uptime", &link).unwrap();
    check("version").unwrap();
    check_link().unwrap();
    check_directory_mounted(&mount.join("sys")).unwrap();
    std::fs::remove_file(&mount).unwrap();
    std::fs::create_dir(&mount).unwrap();
    assert!(check("version").unwrap_err().to_string().contains("no longer mounted"));
    assert!(check_link().unwrap_err().to_string().contains("no longer mounted"));
    assert!(check_directory_mounted(&mount.join("sys")).is_err());
    check("never").unwrap();

    std::fs::create_dir(mount.join("version")).unwrap();
    check("version").unwrap();
    std::fs::remove_dir_all(&mount).unwrap();
    check("version").unwrap();
}
