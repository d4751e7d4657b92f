//! Files of helper threads: whole or not there, and what shares their blocks.

use super::*;
use m3_testing::TempDir;

fn names(dir: &TempDir) -> Vec<String> {
    let entries = crate::blocking::list_dir(dir.path()).unwrap();
    entries.into_iter().map(|entry| entry.name).collect()
}

#[test]
fn a_file_gets_its_name_only_when_complete() {
    let dir = TempDir::new("helper");
    let path = dir.path().join("a");
    let mut begun = NewFile::create(&path).unwrap();
    begun.write_all(&vec![7; SYNCED_EVERY as usize + 1]).unwrap();
    assert_eq!(names(&dir), ["a.partial"]);

    drop(begun);
    assert!(names(&dir).is_empty(), "an abandoned file is removed");

    let mut whole = NewFile::create(&path).unwrap();
    whole.write_all(b"whole").unwrap();
    whole.finish().unwrap();
    assert_eq!(names(&dir), ["a"]);

    let mut text = String::new();
    Source::open(&path).unwrap().read_to_string(&mut text).unwrap();
    assert_eq!(text, "whole");
}

#[test]
fn a_read_lock_and_an_exclusive_one_exclude_each_other() {
    let dir = TempDir::new("helper-lock");
    let exclusive = crate::blocking::lock_dir(dir.path()).unwrap();
    assert!(ReadLock::take(exclusive.path()).unwrap().is_none());
    let path = dir.path().join("file");
    assert!(!is_unlocked(&path), "nothing is known of a missing file");
    ensure_file(&path).unwrap();
    assert!(is_unlocked(&path));
    let both = [ReadLock::take(&path).unwrap(), ReadLock::take(&path).unwrap()];
    assert!(both.iter().all(Option::is_some) && !is_unlocked(&path));
}

#[test]
fn after_a_failure_nothing_is_begun() {
    let items: Vec<u32> = (0..1000).collect();
    let done = AtomicUsize::new(0);
    let work = |item: &u32| {
        done.fetch_add(1, Ordering::Relaxed);
        if *item == 10 { Err(*item) } else { Ok(()) }
    };
    assert_eq!(each(1, &items, work), Err(10));
    assert_eq!(done.load(Ordering::Relaxed), 11);

    done.store(0, Ordering::Relaxed);
    assert_eq!(each(4, &items[11..], work), Ok(()));
    assert_eq!(done.load(Ordering::Relaxed), 989, "each item once");
}
