//! The readers behind the checksums of a block file: whatever the bytes are, they return an error
//! or samples that are in order.
//!
//! The first byte of `data` says what follows: 0 the file's stream without the zeros before the
//! footer, 1 its parts (`file.rs`), 2 a label table, 3 a column.

mod columns;
mod file;
mod labels;

use m3_metric::wire::{Reader, Wire};
use m3_shard::block::Stub;

const STUB_BYTES_MAX: usize = 1 << 20;

pub fn run(data: &[u8]) {
    let Some((kind, rest)) = data.split_first() else { return };
    match kind % 4 {
        0 => {
            check_stub(rest);
            file::check(rest.to_vec());
        }
        1 => file::check(file::assemble(rest)),
        2 => labels::check(rest),
        _ => columns::check(rest),
    }
}

/// The record of a stub, which contains the descriptor of an object, is the same after a rewrite.
fn check_stub(bytes: &[u8]) {
    let Ok(stub) = Stub::read(&mut Reader::new(bytes, STUB_BYTES_MAX)) else { return };
    let mut written = Vec::new();
    stub.write(&mut written);
    assert_eq!(Stub::read(&mut Reader::new(&written, STUB_BYTES_MAX)), Ok(stub));
}
