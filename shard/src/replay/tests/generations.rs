//! A generation needs none before it; within one, and between two, nothing may be missing.

use super::*;

/// What is served of a log that is corrupt in one place; it is the same at every start.
async fn served(dir: &Path, corrupt: &Path, case: &str) -> SampleMap {
    let disk = image(dir);
    let (found, stats) = recovered(dir).await;
    let named = stats.corruption.iter().any(|corruption| corruption.file == corrupt);
    assert!(named, "{case}: {:?}", stats.corruption);
    assert_eq!(stats.corrupt, [listing(dir).segments[0]], "{case}");
    assert_eq!(recovered(dir).await.0, found, "{case}");
    assert!(image(dir) == disk, "{case}: it is left as it is");
    found
}

#[test]
fn a_missing_segment_is_corruption_unless_whole_generations_are_missing_before_it() {
    on_each(|| async {
        let dir = TempDir::in_memory("log");
        let parts = generations(dir.path()).await;
        let disk = image(dir.path());
        let paths = segments(dir.path());
        let ends: Vec<usize> = parts.iter().map(|(_, last)| last.seq as usize).collect();
        let last = held(&parts[2].0);

        for missing in 0..paths.len() - 1 {
            restore(dir.path(), &disk);
            std::fs::remove_file(&paths[missing]).unwrap();
            let found = served(dir.path(), &paths[missing + 1], "one is missing").await;
            assert!(missing > ends[1] || found == last, "{missing}: the last generation is whole");

            // All before it as well.
            paths[..missing].iter().for_each(|path| std::fs::remove_file(path).unwrap());
            if !ends.contains(&missing) {
                served(dir.path(), &paths[missing + 1], "the first are missing").await;
                continue;
            }

            let (found, stats) = recovered(dir.path()).await;
            assert_eq!((found, stats.corruption), (last.clone(), Vec::new()), "{missing}");
        }
    });
}

#[test]
fn corruption_in_a_generation_costs_the_later_ones_nothing() {
    on_each(|| async {
        let dir = TempDir::in_memory("log");
        let parts = generations(dir.path()).await;
        let disk = image(dir.path());
        let last = held(&parts[2].0);

        for path in &segments(dir.path())[..=parts[1].1.seq as usize] {
            let name = path.file_name().unwrap().to_str().unwrap();
            let frames = frames(path);
            // Its header, its first frame, which may define series, and all of it.
            for bytes in [0..1, frames[0].0 + 33..frames[0].0 + 34, 0..disk[name].len()] {
                restore(dir.path(), &disk);
                let mut content = disk[name].to_vec();
                content[bytes.clone()].iter_mut().for_each(|byte| *byte ^= 0x55);
                std::fs::write(path, content).unwrap();
                assert_eq!(served(dir.path(), path, name).await, last, "{name} {bytes:?}");
            }
        }
    });
}

#[test]
fn a_log_that_begins_later_is_served_whole_without_its_first_header() {
    on_each(|| async {
        let dir = TempDir::in_memory("log");
        let parts = generations(dir.path()).await;
        let paths = segments(dir.path());
        let begin = parts[0].1.seq as usize + 1;
        paths[..begin].iter().for_each(|path| std::fs::remove_file(path).unwrap());

        let mut content = std::fs::read(&paths[begin]).unwrap();
        content[45] ^= 1;
        std::fs::write(&paths[begin], content).unwrap();

        let found = served(dir.path(), &paths[begin], "its header").await;
        assert_eq!(found, held(&[parts[1].0.clone(), parts[2].0.clone()].concat()));
        let (_, stats) = recovered(dir.path()).await;
        assert_eq!(stats.corruption.len(), 1, "{:?}", stats.corruption);
    });
}
