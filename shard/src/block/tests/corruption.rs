//! Block files that were modified on disk: the error names the page.

use super::*;

/// Series whose file has a few pages, with samples, labels and directories in several of them.
fn some_series() -> Vec<Series> {
    let mut random = Random::from_seed(5);
    let times: Vec<i64> = (0..100).map(|k| START_NS + k * 15 * SECOND_NS).collect();
    let one = |number: i64| {
        let id = format!("{:016x}", random.next());
        let labels = Labels::from_pairs([("__name__", "m"), ("id", id.as_str())]).unwrap();
        let mut times = times.clone();
        times[7] += number;
        let values = times.iter().map(|_| f64::from(random.below(1_000_000_u32))).collect();
        Series(labels, times, values)
    };
    let mut series: Vec<Series> = (0..30).map(one).collect();
    series.sort_by(|a, b| table_order(a.0.as_bytes(), b.0.as_bytes()));
    series
}

/// Reads a whole corrupt file, and returns the page that the error names.
async fn corrupt_page(dir: &Path, namespace: NamespaceId, name: &BlockName) -> u64 {
    match read_all(dir, namespace, name).await {
        Err(BlockError::Corrupt { page }) => page,
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("the corruption was not noticed"),
    }
}

struct Tampered {
    dir: TempDir,
    bytes: Vec<u8>,
    pages: usize,
}

impl Tampered {
    fn new() -> Self {
        let (bytes, _) = build(NAMESPACE, &name(0), &some_series());
        let pages = bytes.len() / PAGE_BYTES;
        assert!(pages > 2 && bytes.len().is_multiple_of(PAGE_BYTES), "{pages} pages");
        Self { dir: TempDir::in_memory("block"), bytes, pages }
    }

    fn put(&self, bytes: &[u8]) {
        std::fs::write(self.dir.path().join(name(0).file_name()), bytes).unwrap();
    }

    async fn corrupt_page(&self, bytes: &[u8]) -> usize {
        self.put(bytes);
        corrupt_page(self.dir.path(), NAMESPACE, &name(0)).await as usize
    }
}

#[test]
fn a_flipped_bit_is_found_in_every_byte() {
    on_each(|| async {
        let tampered = Tampered::new();
        let mut bytes = tampered.bytes.clone();
        for at in 0..bytes.len() {
            let bit = 1 << (at * 5 % 8);
            bytes[at] ^= bit;
            assert_eq!(tampered.corrupt_page(&bytes).await, at / PAGE_BYTES, "byte {at}");
            bytes[at] ^= bit;
        }

        tampered.put(&bytes);
        let found = read_all(tampered.dir.path(), NAMESPACE, &name(0)).await.unwrap();
        assert_eq!(found, all_of(&some_series()));
    });
}

#[test]
fn a_file_that_is_too_short_or_too_long_is_found() {
    on_each(|| async {
        let tampered = Tampered::new();
        let len = tampered.bytes.len();
        let pages = (0..tampered.pages).map(|page| page * PAGE_BYTES);
        let odd = pages.clone().flat_map(|at| [at + 1, at + 1234, at + PAYLOAD_BYTES]);
        for end in pages.chain(odd) {
            let page = tampered.corrupt_page(&tampered.bytes[..end]).await;
            assert_eq!(page, end / PAGE_BYTES, "{end} of {len} bytes");
        }

        for more in [&[0][..], &[0; PAGE_BYTES], &tampered.bytes[..PAGE_BYTES], &tampered.bytes] {
            let page = tampered.corrupt_page(&[&tampered.bytes, more].concat()).await;
            assert!(page >= tampered.pages, "{} bytes more: page {page}", more.len());
        }
    });
}

#[test]
fn pages_in_the_wrong_place_are_found() {
    on_each(|| async {
        let tampered = Tampered::new();
        let place = |page: usize| page * PAGE_BYTES..(page + 1) * PAGE_BYTES;
        let others = [(NAMESPACE, name(1)), (NamespaceId(8), name(0))]
            .map(|(namespace, name)| build(namespace, &name, &some_series()).0);

        for page in 0..tampered.pages {
            for other in &others {
                let mut bytes = tampered.bytes.clone();
                bytes[place(page)].copy_from_slice(&other[place(page)]);
                assert_eq!(tampered.corrupt_page(&bytes).await, page, "of another file");
            }
            for with in 0..page {
                let mut bytes = tampered.bytes.clone();
                bytes[place(page)].copy_from_slice(&tampered.bytes[place(with)]);
                assert_eq!(tampered.corrupt_page(&bytes).await, page, "a copy of {with}");
                bytes[place(with)].copy_from_slice(&tampered.bytes[place(page)]);
                let found = tampered.corrupt_page(&bytes).await;
                assert!(found == page || found == with, "{page} and {with} swapped: {found}");
            }
        }
    });
}

/// A renamed file is rejected. It must not be served as a file that was written later, which would
/// bring old values back, or as a file of another block, core or namespace.
#[test]
fn a_file_with_another_name_is_found() {
    on_each(|| async {
        let tampered = Tampered::new();
        let dir = tampered.dir.path();
        let right = name(0);
        let start_ns = right.start_ns - BLOCK_NS;
        let last_ns = right.last_ns + 1;
        let others = [
            name(1),
            BlockName { volume: Volume { epoch: 4, number: 0, merges: 0 }, ..right },
            BlockName { start_ns, ..right },
            BlockName { last_ns, ..right },
            BlockName { part: ShardRange { number: 0, of: 2 }, ..right },
            BlockName { part: ShardRange { number: 1, of: 3 }, ..right },
        ];

        for other in others {
            std::fs::write(dir.join(other.file_name()), &tampered.bytes).unwrap();
            assert_eq!(corrupt_page(dir, NAMESPACE, &other).await, 0, "{other:?}");
        }

        tampered.put(&tampered.bytes);
        assert_eq!(corrupt_page(dir, NamespaceId(0), &right).await, 0);
        assert!(read_all(dir, NAMESPACE, &right).await.is_ok());
        let missing = read_all(dir, NAMESPACE, &name(9)).await.unwrap_err();
        assert!(matches!(missing, BlockError::Io(_)), "{missing}");
    });
}

/// The file has valid checksums, but a later version of m3ring wrote it.
#[test]
fn a_later_version_is_reported() {
    on_each(|| async {
        let dir = TempDir::in_memory("block");
        let mut pages = PageWriter::new(name(0).identity(NAMESPACE));
        pages.write(b"M3RBLK\r\n\x07\0\0\0");
        pages.pad_before(0);
        std::fs::write(dir.path().join(name(0).file_name()), pages.take()).unwrap();
        let error = read_all(dir.path(), NAMESPACE, &name(0)).await.unwrap_err();
        assert!(matches!(error, BlockError::LaterVersion), "{error}");
        assert!(!error.is_corruption(), "it must not be quarantined");
    });
}
