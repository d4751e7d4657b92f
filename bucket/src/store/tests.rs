//! Tests of reads from the bucket: the requests that they send, and the memory that they allocate.

use super::*;
use crate::BucketOptions;
use m3_io::driver::Driver;
use m3_io::net::{Options, TcpListener, TcpStream};
use m3_io::spawn;
use m3_shard::block::RandomId;
use m3_testing::TempDir;
use m3_testing::heap::Measurement;

const MEMORY_LIMIT: u64 = 48 << 20;
const PIECES: u64 = 32;

#[test]
fn near_ranges_are_joined_up_to_a_size() {
    let far = 10 + GAP_BYTES;
    let ranges = [0..4, 3..10, far..far + 5, far + 90..far + 100, far + 100..far + 101];
    let spans = join(ranges.into_iter(), 100);
    assert_eq!(spans, [(0..10, 2), (far..far + 100, 2), (far + 100..far + 101, 1)]);
}

/// Responds to range requests for whole pieces of an object. Every byte of piece `n` is `n`.
async fn serve(stream: TcpStream) -> Option<()> {
    loop {
        let mut head = Vec::with_capacity(4096);
        while !head.ends_with(b"\r\n\r\n") {
            let (read, bytes) = stream.read(head).await;
            read.ok().filter(|len| *len > 0)?;
            head = bytes;
        }

        let head = String::from_utf8(head).unwrap();
        let range = head.lines().find_map(|line| line.split_once(": bytes=")?.1.split_once('-'));
        let [first, last] = <[&str; 2]>::from(range?).map(|at| at.parse::<u64>().unwrap());
        let head = format!("HTTP/1.1 206 OK\r\nContent-Length: {}\r\n\r\n", last + 1 - first);
        stream.write_all(head.into_bytes()).await.0.ok()?;
        for piece in first / PIECE_BYTES..=last / PIECE_BYTES {
            stream.write_all(vec![piece as u8; PIECE_BYTES as usize]).await.0.ok()?;
        }
    }
}

fn store_with_server(dir: &TempDir) -> Rc<ObjectStore> {
    let listener = TcpListener::bind(([127, 0, 0, 1], 0).into(), Options::default()).unwrap();
    let endpoint = format!("http://{}", listener.local_addr());
    spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            spawn(async { serve(stream).await.unwrap_or_default() });
        }
    });

    let env = |name: &str| match name {
        "AWS_ENDPOINT_URL" => Some(endpoint.clone()),
        "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("test".to_owned()),
        "AWS_EC2_METADATA_DISABLED" => Some("true".to_owned()),
        _ => None,
    };
    let options = BucketOptions { url: "s3://old".to_owned(), ..BucketOptions::default() };
    let setup = Arc::new(BucketSetup::new(&options, &env).unwrap());
    ObjectStore::new(setup, dir.path(), CoreId::FIRST, 1, MEMORY_LIMIT)
}

#[test]
fn concurrent_prefetches_and_sparse_reads_stay_within_their_part_of_the_memory() {
    let ends = (1..PIECES).map(|piece| piece * PIECE_BYTES);
    let ranges: Vec<_> = ends.map(|end| end - 1..end + 1).collect();
    let expected: Vec<_> = (1..PIECES as u8).map(|piece| vec![piece - 1, piece]).collect();

    // Without a cache, the second read requests everything again.
    for cache_bytes in [0, 64 << 20] {
        let dir = TempDir::new("store");
        let run = async {
            let store = store_with_server(&dir);
            store.fit_cache(cache_bytes).await;
            let usage = BucketUsage::default();
            let read = async |number| {
                let id = ObjectId { store: RandomId([0; 16]), id: RandomId([number; 16]) };
                let object = ObjectRef { id, bytes: PIECES * PIECE_BYTES };
                store.read(object, &ranges, Access::Prefetch(&usage)).await?;
                store.read(object, &ranges, Access::Query(&usage)).await
            };

            let heap = Measurement::start();
            let results = try_join_all(16, (0..16).map(&read)).await.unwrap();
            assert!(results.iter().all(|result| *result == expected));
            // The factor of 2 allows for the buffers of the test's server and of hedged requests.
            let bytes_max = 2 * Share::BucketResponses.of(MEMORY_LIMIT);
            assert!(heap.usage().peak_bytes <= bytes_max, "{cache_bytes}: {:?}", heap.usage());
        };
        m3_io::runtime::run_here(Driver::Epoll, Box::pin(run)).unwrap();
    }
}
