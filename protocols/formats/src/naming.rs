//! Known series of Influx, text and OTLP are recognized by the bytes that were sent, without their
//! labels being read (decision 0011).
//!
//! A decoder says which bytes determine a sample's labels. Their fingerprint is the sample's
//! *name*. A router learns names from a batch that has labels too.
//!
//! Always holds: samples with equal names have equal labels.

use m3_metric::labels::write_label;
use m3_metric::{Fingerprint, FingerprintKey, WriteBatch, fingerprint};

/// How the samples of a batch identify their series.
#[derive(Clone, Copy, Debug)]
pub enum Naming<'a> {
    /// By labels.
    Labels,
    /// By labels, and by names unless one would be too long.
    Both(&'a FingerprintKey),
    /// By names. The labels are not validated, so the batch is usable only if all names are known.
    Names(&'a FingerprintKey),
}

/// Where a decoder writes, and what.
#[derive(Debug)]
pub struct Output<'a> {
    pub batch: &'a mut WriteBatch,
    pub naming: Naming<'a>,
}

impl<'a> From<&'a mut WriteBatch> for Output<'a> {
    fn from(batch: &'a mut WriteBatch) -> Self {
        Self { batch, naming: Naming::Labels }
    }
}

/// The syntax by which bytes become labels. The same bytes may mean different labels in each.
#[derive(Clone, Copy)]
pub(crate) enum Spelling {
    Canonical,
    Text,
    Influx,
    Otlp,
}

/// One part of a name, or several together.
#[derive(Clone, Copy)]
pub(crate) struct NamePart {
    pub(crate) fingerprint: Fingerprint,
    /// The length of what was hashed.
    pub(crate) bytes: usize,
}

impl NamePart {
    /// Fingerprints the labels that all samples of one input line or OTLP point share, from their
    /// raw `bytes` and any `context` that also determines them. `None` if these are too long.
    #[inline]
    pub(crate) fn common(
        key: &FingerprintKey,
        spelling: Spelling,
        context: &[u8],
        bytes: &[u8],
    ) -> Option<Self> {
        let sent = Self { fingerprint: key.part::<0>(spelling as u8, bytes)?, bytes: bytes.len() };
        if context.is_empty() {
            return Some(sent);
        }
        sent.and(Self { fingerprint: key.part::<1>(0, context)?, bytes: context.len() })
    }

    /// Fingerprints the labels `own` that a sample has in addition to those that it shares with the
    /// other samples of its input line or OTLP point. `None` if they are too long.
    pub(crate) fn own(
        key: &FingerprintKey,
        own: &[(&str, &str)],
        scratch: &mut Vec<u8>,
    ) -> Option<Self> {
        scratch.clear();
        own.iter().for_each(|(name, value)| write_label(scratch, name, value));
        Some(Self { fingerprint: key.part::<2>(0, scratch)?, bytes: scratch.len() })
    }

    /// Combines the fingerprints of two parts of a series' labels. `None` if the parts together are
    /// too long to be fingerprinted.
    #[inline]
    pub(crate) fn and(self, other: Self) -> Option<Self> {
        let fingerprint = self.fingerprint.and(other.fingerprint);
        let bytes = self.bytes + other.bytes;
        (bytes <= fingerprint::BYTES_MAX).then_some(Self { fingerprint, bytes })
    }
}
