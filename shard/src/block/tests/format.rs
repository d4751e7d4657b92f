//! `BLOCKS.md` says what is written.

use super::*;
use std::fmt::Write;

#[test]
fn blocks_md_says_what_is_written() {
    let text = include_str!("../../../BLOCKS.md");
    let name = BlockName { last_ns: START_NS + BLOCK_NS - 1, ..name(12) };
    let times: Vec<i64> = [0, 15, 30].iter().map(|s| START_NS + s * SECOND_NS).collect();
    let series = [("a", [1.0, 1.0, 1.0]), ("b", [5.0, 7.0, 8.0])].map(|(job, values)| {
        let labels = Labels::from_pairs([("__name__", "up"), ("job", job)]).unwrap();
        Series(labels, times.clone(), values.to_vec())
    });
    let (bytes, _) = build(NAMESPACE, &name, &series);
    let mut dump = String::new();
    for (line, bytes) in bytes.chunks(16).enumerate().filter(|(_, bytes)| **bytes != [0; 16]) {
        let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(dump, "{:04x}  {}", line * 16, hex.join(" ")).unwrap();
    }

    let advice = "the bytes of block files changed: change BLOCKS.md, and the version unless old \
                  files still read; the example is now";
    assert!(text.contains(&dump), "{advice}\n\n{dump}");

    for constant in [
        "version 1 to 6".to_owned(),
        format!("{HEADER_BYTES} bytes of header"),
        format!("{FOOTER_BYTES} bytes of footer"),
        format!("{PAGE_BYTES} bytes"),
        format!("pieces of {PAYLOAD_BYTES} bytes"),
        super::super::directory(Path::new("blocks"), NAMESPACE).display().to_string(),
        name.file_name(),
    ] {
        assert!(text.contains(&constant), "BLOCKS.md does not say: {constant}");
    }
}

/// Every field that the tables of `BLOCKS.md` name is at its place.
#[test]
fn fields_are_where_blocks_md_says() {
    use std::mem::offset_of;
    let text = include_str!("../../../BLOCKS.md");

    for (at, field) in [
        (offset_of!(Header, version), "4 | version"),
        (offset_of!(Header, namespace), "4 | namespace"),
        (offset_of!(Header, cluster), "16 | cluster"),
        (offset_of!(Header, num_shards), "4 | shards"),
        (offset_of!(Header, hash_seed), "4 | seed"),
        (offset_of!(Header, id_version), "4 | ids"),
        (offset_of!(Header, core), "2 | core"),
        (offset_of!(Header, cores), "2 | cores"),
        (offset_of!(Header, shard), "4 | shard"),
        (offset_of!(Header, epoch), "4 | epoch"),
        (offset_of!(Header, number), "4 | number"),
        (offset_of!(Header, start_ns), "8 | start"),
        (offset_of!(Header, last_ns), "8 | last"),
        (offset_of!(Footer, times_at), "8 | times"),
        (offset_of!(Footer, labels_at), "8 | labels"),
        (offset_of!(Footer, timelines_at), "8 | timelines"),
        (offset_of!(Footer, rows_at), "8 | series"),
        (offset_of!(Footer, rows_end), "8 | end"),
        (offset_of!(Footer, series), "4 | | number of series"),
        (offset_of!(Footer, timelines), "4 | | number of timelines"),
        (offset_of!(Footer, samples), "8 | | number of samples"),
        (offset_of!(Footer, first_ns), "8 | | time of the first"),
        (offset_of!(Footer, last_ns), "8 | | time of the last"),
        (offset_of!(Footer, digest), "16 | digest"),
        (offset_of!(Footer, magic), "8 | magic"),
    ] {
        let row = format!("\n| {at} | {field}");
        assert!(text.contains(&row), "BLOCKS.md does not say: {row}");
    }
}
