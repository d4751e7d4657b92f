//! The validity, the key and some extensions of a certificate (RFC 5280, section 4).
//!
//! Reads DER just far enough to find them. Always holds: parsing terminates on any input, and an
//! unreadable certificate has no names.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

const SEQUENCE: u8 = 0x30;
const BOOLEAN: u8 = 0x01;
const OBJECT_IDENTIFIER: u8 = 0x06;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const UTC_TIME: u8 = 0x17;
/// `[0] version` of a certificate, which version 1 leaves out.
const VERSION: u8 = 0xa0;
/// `[3] extensions` of a certificate.
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;
/// The object identifier 2.5.29.17.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
/// The object identifier 2.5.29.19.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];

/// The e-mail addresses, DNS names, URIs and IP addresses of a certificate, as texts.
pub(super) fn subject_alt_names(certificate: &[u8]) -> Vec<String> {
    names(certificate).into_iter().flatten().filter_map(name).collect()
}

pub(super) fn dns_names(certificate: &[u8]) -> impl Iterator<Item = &str> {
    let all = names(certificate).into_iter().flatten();
    all.filter(|(tag, _)| *tag == DNS_NAME).filter_map(|(_, value)| str::from_utf8(value).ok())
}

pub(super) fn addresses(certificate: &[u8]) -> impl Iterator<Item = IpAddr> {
    let all = names(certificate).into_iter().flatten();
    all.filter(|(tag, _)| *tag == IP_ADDRESS).filter_map(|(_, value)| address(value))
}

/// The `SubjectPublicKeyInfo` of a certificate.
pub(super) struct PublicKey<'a> {
    /// The whole structure in DER, with its tag and length.
    pub(super) encoded: &'a [u8],
    /// The contents of its `AlgorithmIdentifier`.
    pub(super) algorithm: &'a [u8],
    pub(super) bits: &'a [u8],
}

pub(super) fn public_key(certificate: &[u8]) -> Option<PublicKey<'_>> {
    let mut signed = Elements(inside(SEQUENCE, inside(SEQUENCE, certificate)?)?);
    // Skip the four sequences before the key: the signature algorithm, the issuer, the validity and
    // the subject.
    signed.by_ref().filter(|(tag, _)| *tag == SEQUENCE).nth(3)?;
    let from_key = signed.0;
    signed.next()?;
    let encoded = &from_key[..from_key.len() - signed.0.len()];

    let mut parts = Elements(inside(SEQUENCE, encoded)?);
    match (parts.next()?, parts.next()?) {
        // A bit string begins with the number of its unused bits.
        ((SEQUENCE, algorithm), (BIT_STRING, [0, bits @ ..])) => {
            Some(PublicKey { encoded, algorithm, bits })
        }
        _ => None,
    }
}

/// The beginning and the end of a certificate's validity, as `YYYYMMDDHHMMSSZ`.
pub(super) fn validity(certificate: &[u8]) -> Option<RangeInclusive<String>> {
    let signed = inside(SEQUENCE, inside(SEQUENCE, certificate)?)?;
    // The signature algorithm and the issuer are the sequences before the validity.
    let (_, validity) = Elements(signed).filter(|(tag, _)| *tag == SEQUENCE).nth(2)?;

    let mut times = Elements(validity).map(time);
    Some(times.next()??..=times.next()??)
}

fn time((tag, value): (u8, &[u8])) -> Option<String> {
    let time = str::from_utf8(value).ok()?;
    let century = match tag {
        UTC_TIME if time < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    Some(format!("{century}{time}"))
}

/// Whether a certificate may sign others: it is marked as a CA, or it has X.509 version 1, which
/// has no such mark.
pub(super) fn may_sign(certificate: &[u8]) -> bool {
    let signed = inside(SEQUENCE, certificate).and_then(|whole| inside(SEQUENCE, whole));
    let constraints = extension(certificate, BASIC_CONSTRAINTS);
    let is_ca = constraints.and_then(|fields| inside(BOOLEAN, fields));
    signed.is_some_and(|signed| inside(VERSION, signed).is_none())
        || is_ca.is_some_and(|flag| flag != [0])
}

fn names(certificate: &[u8]) -> Option<Elements<'_>> {
    extension(certificate, SUBJECT_ALT_NAME).map(Elements)
}

/// The contents of an extension that is a sequence.
fn extension<'a>(certificate: &'a [u8], id: &[u8]) -> Option<&'a [u8]> {
    let signed = inside(SEQUENCE, inside(SEQUENCE, certificate)?)?;
    let extensions = Elements(signed).find(|(tag, _)| *tag == EXTENSIONS)?.1;
    let mut extensions = Elements(inside(SEQUENCE, extensions)?);
    let (_, found) = extensions.find(|(_, one)| inside(OBJECT_IDENTIFIER, one) == Some(id))?;

    let (_, value) = Elements(found).find(|(tag, _)| *tag == OCTET_STRING)?;
    inside(SEQUENCE, value)
}

/// An entry of `subjectAltName` as text; `None` for the kinds of names that have no text form.
fn name((tag, value): (u8, &[u8])) -> Option<String> {
    match tag {
        // rfc822Name, dNSName, uniformResourceIdentifier
        0x81 | DNS_NAME | 0x86 => String::from_utf8(value.to_vec()).ok(),
        IP_ADDRESS => address(value).map(|ip| ip.to_string()),
        _ => None,
    }
}

fn address(value: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(value).map(|ip| IpAddr::V4(Ipv4Addr::from(ip)));
    let v6 = || <[u8; 16]>::try_from(value).map(|ip| IpAddr::V6(Ipv6Addr::from(ip)));
    v4.or_else(|_| v6()).ok().map(|ip| ip.to_canonical())
}

/// The contents of the first DER element in `bytes`, if that element has the tag `tag`.
fn inside(tag: u8, bytes: &[u8]) -> Option<&[u8]> {
    Elements(bytes).next().filter(|(found, _)| *found == tag).map(|(_, value)| value)
}

/// Iterates over consecutive DER elements with their tags. Stops at invalid input.
struct Elements<'a>(&'a [u8]);

impl<'a> Iterator for Elements<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        let (len, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            // The long form gives the number of length bytes. No certificate needs more than three.
            0x81..=0x83 => {
                let (len, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (len.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (value, rest) = rest.split_at_checked(len)?;
        self.0 = rest;
        Some((tag, value))
    }
}
