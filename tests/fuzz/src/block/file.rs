//! A whole file. Its pages get the right checksums, as `shard/BLOCKS.md` describes them.

use crate::on_core;
use m3_metric::NamespaceId;
use m3_shard::ShardRange;
use m3_shard::block::{BlockError, BlockFile, BlockName, Volume};
use m3_shard::runs::Runs;
use m3_testing::TempDir;
use std::fs;
use std::path::Path;

const NAMESPACE: NamespaceId = NamespaceId(1);
const NAME: BlockName = BlockName {
    start_ns: 0,
    last_ns: 7_200_000_000_000 - 1,
    part: ShardRange::ALL,
    volume: Volume { epoch: 1, number: 1, merges: 0 },
};

const PIECE_BYTES: usize = 4092;
const HEADER_BYTES: usize = 80;
const FOOTER_BYTES: usize = 96;
/// Series that are read.
const SERIES_MAX: u32 = 32;
/// Memory for each byte of the file: a column of a label table takes two bytes there.
const MEMORY_PER_BYTE: usize = 64;

/// Puts a stream together from the numbers of series and timelines, the lengths of all parts but
/// the last, and the parts. So a part can become longer without making the footer wrong.
pub(super) fn assemble(data: &[u8]) -> Vec<u8> {
    let mut rest = data;
    let mut number = || {
        let (number, behind) = rest.split_first_chunk::<2>().unwrap_or((&[0; 2], &[]));
        rest = behind;
        u16::from_le_bytes(*number)
    };
    let [series, timelines] = [(); 2].map(|()| u32::from(number()));
    let lengths = [(); 4].map(|()| usize::from(number()));
    let mut stream = b"M3RBLK\r\n\x01\0\0\0".to_vec();
    stream.resize(HEADER_BYTES, 0);
    stream.extend_from_slice(rest);

    let mut footer = Vec::new();
    let mut at = HEADER_BYTES;
    for len in lengths {
        at = stream.len().min(at + len);
        footer.extend_from_slice(&(at as u64).to_le_bytes());
    }

    footer.extend_from_slice(&(stream.len() as u64).to_le_bytes());
    footer.extend_from_slice(&series.to_le_bytes());
    footer.extend_from_slice(&timelines.to_le_bytes());
    footer.resize(FOOTER_BYTES - 8, 0);
    footer.extend_from_slice(b"M3REND\r\n");
    [stream, footer].concat()
}

/// The file with this stream, whose last bytes are the footer.
fn pages(mut stream: Vec<u8>) -> Vec<u8> {
    let footer = stream.split_off(stream.len().saturating_sub(FOOTER_BYTES));
    let len = (stream.len() + footer.len()).next_multiple_of(PIECE_BYTES);
    stream.resize(len - footer.len(), 0);
    stream.extend_from_slice(&footer);

    let mut file = Vec::new();
    for (number, piece) in (0_u64..).zip(stream.chunks(PIECE_BYTES)) {
        let namespace = NAMESPACE.0.to_le_bytes();
        let place = [&namespace, NAME.file_name().as_bytes(), &number.to_le_bytes()].concat();
        file.extend_from_slice(piece);
        file.extend_from_slice(&crc32c::crc32c(&[&place, piece].concat()).to_le_bytes());
    }

    file
}

#[expect(clippy::disallowed_methods, reason = "puts a file where the node finds it")]
pub(super) fn check(stream: Vec<u8>) {
    let dir = TempDir::in_memory("fuzz");
    let bytes = pages(stream);
    let len = bytes.len();
    fs::write(dir.path().join(NAME.file_name()), bytes).expect("a file in memory");

    let path = dir.path().to_owned();
    on_core::run(move || async move {
        if let Err(error) = read(&path, len).await {
            // Nothing is read that the file does not have, and all of its pages are valid.
            let is_cut =
                matches!(error, BlockError::Corrupt { page } if page as usize * 4096 == len);
            let is_known = matches!(error, BlockError::Unknown(_) | BlockError::LaterVersion);
            assert!(is_cut || is_known, "{error}");
        }
    });
}

async fn read(dir: &Path, len: usize) -> Result<(), BlockError> {
    let file = BlockFile::open(dir, NAMESPACE, &NAME).await?;
    let series = file.summary().series;
    assert_eq!(file.labels().row_count(), series);
    let memory = file.memory_bytes();
    assert!(memory <= (len * MEMORY_PER_BYTE) as u64, "{memory} bytes for a file of {len}");

    let rows: Vec<u32> = (0..series.min(SERIES_MAX)).collect();
    for range in [(i64::MIN, i64::MAX), (NAME.start_ns, NAME.last_ns / 2)] {
        let loaded = file.load(&rows, range).await?;
        let mut runs = Runs::default();
        for row in &rows {
            runs.clear();
            let read = loaded.read(*row, &mut runs);
            let times = runs.times();
            assert_eq!(times.len(), runs.values().len());
            assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
            assert!(times.iter().all(|ts| *ts >= range.0 && *ts <= range.1), "{times:?}");
            assert!(read.is_ok() || times.is_empty());
        }
    }

    Ok(())
}
