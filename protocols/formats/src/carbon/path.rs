//! The labels of a path, and how M3 cleans one.
//!
//! A path may have tags, in either of Graphite's forms: `disk.used;host=a;dc=b` in any order, or
//! `disk.used{host="a",dc="b"}`. They become labels, in addition to those of the path's parts.
#![warn(clippy::arithmetic_side_effects)]

use super::SampleError;
use crate::lines::cut;
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;
use m3_metric::limits::LABELS_PER_SERIES_MAX;
use std::borrow::Cow;

/// The tag in which Graphite stores the path of every series. It is ignored if a client sends it.
const PATH_TAG: &str = "name";

/// Tags as they were sent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Tags<'a> {
    /// `tag=value`, with semicolons between them.
    Carbon(&'a [u8]),
    /// `tag="value"`, with commas between them.
    OpenMetrics(&'a [u8]),
}

pub(super) fn cut_tags(path: &[u8]) -> (&[u8], Option<Tags<'_>>) {
    if let Some((path, tags)) = path.strip_suffix(b"}").and_then(|path| cut(path, b'{'))
        && tags.ends_with(b"\"")
    {
        return (path, Some(Tags::OpenMetrics(tags)));
    }
    match cut(path, b';') {
        Some((path, tags)) => (path, Some(Tags::Carbon(tags))),
        None => (path, None),
    }
}

/// The labels of `path`: `__g0__` is its first part. A dot at its end is ignored, as in M3.
pub(super) fn labels(path: &str, tags: Option<Tags<'_>>) -> Result<Labels, SampleError> {
    let path = path.strip_suffix('.').unwrap_or(path);
    // One more than a series may have, so that the error says that there are too many.
    let parts = path.split('.').take(LABELS_PER_SERIES_MAX.saturating_add(1));
    let mut pairs: Vec<(Cow<'_, str>, Cow<'_, str>)> =
        parts.enumerate().map(|(index, part)| (part_label(index).into(), part.into())).collect();
    if pairs.iter().any(|(_, part)| part.is_empty()) {
        return Err(SampleError::EmptyPart);
    }

    if let Some(tags) = tags {
        let parts = pairs.len();
        read_tags(tags, |tag, value| {
            if part_number(tag).is_some() || tag == METRIC_NAME {
                return Err(SampleError::ReservedTag);
            }

            // Of duplicate tags the last one wins, and a tag without a value is dropped.
            if let Some(before) = pairs.iter().skip(parts).position(|(before, _)| before == tag) {
                pairs.remove(parts.saturating_add(before));
            }
            if !value.is_empty() && tag != PATH_TAG && pairs.len() <= LABELS_PER_SERIES_MAX {
                pairs.push((tag.into(), value));
            }
            Ok(())
        })?;
    }

    Labels::from_pairs(pairs.iter().map(|(name, part)| (&**name, &**part)))
        .map_err(SampleError::Labels)
}

/// The labels that the listeners give to a path with tags. With `cleanup` the path is repaired.
pub fn labels_of(text: &[u8], cleanup: bool) -> Result<Labels, SampleError> {
    let (path, tags) = cut_tags(text);
    let mut cleaned = Vec::new();
    let path = if cleanup { clean(path, &mut cleaned) } else { path };
    labels(std::str::from_utf8(path).map_err(|_| SampleError::PathNotUtf8)?, tags)
}

/// A path with tags as it is named once it is stored: its tags follow in carbon's form, sorted.
pub fn canonical_path(text: &str) -> Result<String, SampleError> {
    path_of(&labels_of(text.as_bytes(), false)?).ok_or(SampleError::EmptyPart)
}

fn part_label(index: usize) -> String {
    format!("__g{index}__")
}

/// Which part of a path has the label `name`.
fn part_number(name: &str) -> Option<usize> {
    name.strip_prefix("__g")?.strip_suffix("__")?.parse().ok()
}

/// Calls `each` with every tag and its value.
fn read_tags<'a>(
    tags: Tags<'a>,
    mut each: impl FnMut(&'a str, Cow<'a, str>) -> Result<(), SampleError>,
) -> Result<(), SampleError> {
    let text = |bytes| std::str::from_utf8(bytes).map_err(|_| SampleError::PathNotUtf8);
    match tags {
        Tags::Carbon(tags) => {
            for tag in text(tags)?.split(';').filter(|tag| !tag.is_empty()) {
                let (tag, value) = tag.split_once('=').ok_or(SampleError::Tag)?;
                if tag.is_empty() {
                    return Err(SampleError::Tag);
                }
                each(tag, value.into())?;
            }
        }
        Tags::OpenMetrics(tags) => {
            let mut rest = text(tags)?;
            while !rest.is_empty() {
                let (tag, after) = rest.split_once("=\"").ok_or(SampleError::Tag)?;
                let (value, after) = quoted(after).ok_or(SampleError::Tag)?;
                let has_end = after.is_empty() || after.starts_with(',');
                if tag.is_empty() || !has_end {
                    return Err(SampleError::Tag);
                }
                each(tag, value.into())?;
                rest = after.strip_prefix(',').unwrap_or(after);
            }
        }
    }
    Ok(())
}

/// Splits off and unescapes the text up to the next unescaped quote.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut rest = text;
    loop {
        let end = rest.find(['"', '\\'])?;
        let (plain, after) = rest.split_at(end);
        value.push_str(plain);
        let mut after = after.chars();
        if after.next() == Some('"') {
            return Some((value, after.as_str()));
        }
        value.push(after.next()?);
        rest = after.as_str();
    }
}

/// The path that `labels` stand for, with its tags in the order of their names; `None` if they are
/// not those of a path.
#[must_use]
pub fn path_of(labels: &Labels) -> Option<String> {
    labels.get("__g0__")?;
    let mut parts: Vec<(usize, &str)> = Vec::new();
    let mut tags = String::new();
    for (name, value) in labels.iter() {
        if let Some(number) = part_number(name) {
            parts.push((number, value));
        } else if name == METRIC_NAME {
            return None;
        } else {
            tags.extend([";", name, "=", value]);
        }
    }

    parts.sort_unstable();
    let is_whole = (0..).zip(&parts).all(|(number, (given, _))| number == *given);
    let parts: Vec<&str> = parts.into_iter().map(|(_, part)| part).collect();
    is_whole.then(|| parts.join(".") + &tags)
}
/// `path` without dots at its ends, with one dot where there are several, and with `_` for every
/// run of bytes that are not in `[0-9A-Za-z._:#-]`.
pub(super) fn clean<'a>(path: &[u8], out: &'a mut Vec<u8>) -> &'a [u8] {
    out.clear();
    // Not the last byte that was kept: a dot that was omitted still separates.
    let mut before = b'.';
    for &byte in path {
        let kept = match byte {
            b'.' if before == b'.' => None,
            b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'.' | b'-' | b'_' | b':' | b'#' => {
                Some(byte)
            }
            _ => (out.last() != Some(&b'_')).then_some(b'_'),
        };
        out.extend(kept);
        before = byte;
    }

    while out.last() == Some(&b'.') {
        out.pop();
    }
    out
}
