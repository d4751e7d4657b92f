//! Writes ZIP archives without compression.

use flate2::Crc;

/// The date of all members: the earliest that the format can express.
const DATE: [u8; 4] = [0, 0, 0x21, 0];

/// An archive of files with their names.
///
/// # Panics
/// If there are 65,536 files or more, or 4 GiB.
#[must_use]
pub fn archive(files: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let size = |bytes: usize| u32::try_from(bytes).expect("an archive is small").to_le_bytes();
    let mut out = Vec::new();
    let mut directory = Vec::new();

    for (name, content) in files {
        let mut crc = Crc::new();
        crc.update(content);

        // The fields that a member's local header and its directory entry share.
        let mut common = vec![20, 0, 0, 0, 0, 0];
        common.extend(DATE);
        common.extend(crc.sum().to_le_bytes());
        common.extend([size(content.len()), size(content.len())].concat());
        common.extend(&size(name.len())[..2]);
        common.extend([0, 0]);
        directory.extend(b"PK\x01\x02\x14\0");
        directory.extend(&common);
        directory.extend([0; 10]);
        directory.extend(size(out.len()));
        directory.extend(name.as_bytes());
        out.extend(b"PK\x03\x04");
        out.extend(&common);
        out.extend(name.as_bytes());
        out.extend(content);
    }

    let start = size(out.len());
    let count = size(files.len());
    out.extend(&directory);
    out.extend(b"PK\x05\x06\0\0\0\0");
    out.extend([&count[..2], &count[..2]].concat());
    out.extend(size(directory.len()));
    out.extend(start);
    out.extend([0, 0]);
    out
}
