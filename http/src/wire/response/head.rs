//! Parses the status line and the headers of a response.
//!
//! It accepts what Go's client accepts, because devices and small exporters were only ever tried
//! with that: bare line feeds, folded lines, spaces in names, and any version. A request's
//! head stays strict, since a proxy in front of the node might read it differently.
//!
//! Always holds: no value has a control character other than a tab.

use super::ResponseError;
use crate::message::Headers;

pub(super) const PROTOCOL: &[u8] = b"HTTP/";
/// Room for this many headers is allocated at once.
const USUAL_HEADERS: usize = 8;

pub(super) struct ParsedHead {
    pub status: u16,
    pub is_1_0: bool,
    pub headers: Headers,
}

/// The length of the head at the beginning of `input`, once it is complete. The first `seen` bytes
/// are known not to complete it.
pub(super) fn length(input: &[u8], seen: usize) -> Option<usize> {
    let is_end =
        |len: &usize| input[..*len].ends_with(b"\n\n") || input[..*len].ends_with(b"\n\r\n");
    (seen + 1..=input.len()).find(is_end)
}

/// Parses a head that begins with [`PROTOCOL`].
pub(super) fn parse(head: &[u8]) -> Result<ParsedHead, ResponseError> {
    let lines = head.split(|byte| *byte == b'\n');
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut lines = lines.take_while(|line| !line.is_empty()).peekable();

    let first = lines.next().unwrap_or_default();
    let (is_1_0, status) = status_line(first).ok_or(ResponseError::Malformed("the status line"))?;

    let mut headers = Headers::with_capacity(USUAL_HEADERS, head.len());
    let mut value = Vec::with_capacity(head.len());
    while let Some(line) = lines.next() {
        let (name, beginning) = header_line(line).ok_or(ResponseError::Malformed("a header"))?;
        value.clear();
        value.extend_from_slice(beginning);
        while let Some(folded) = lines.next_if(|line| matches!(line[0], b' ' | b'\t')) {
            value.push(b' ');
            value.extend_from_slice(folded.trim_ascii());
        }

        if value.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
            return Err(ResponseError::Malformed("a header has a control character"));
        }
        headers.push(name, value.trim_ascii());
    }
    Ok(ParsedHead { status, is_1_0, headers })
}

/// Whether the version is 1.0 or older, and the status.
fn status_line(line: &[u8]) -> Option<(bool, u16)> {
    let (version, rest) = line.strip_prefix(PROTOCOL)?.split_first_chunk()?;
    let [b'0'..=b'9', b'.', b'0'..=b'9', b' '] = version else { return None };
    let code = rest.trim_ascii_start().split(|byte| *byte == b' ').next()?;
    if code.len() != 3 || !code.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some((version <= b"1.0 ", str::from_utf8(code).ok()?.parse().ok()?))
}

/// Splits a header line into name and value. A name keeps its trailing spaces, so
/// `Content-Length : 1` is not recognized as a length.
fn header_line(line: &[u8]) -> Option<(&str, &[u8])> {
    let colon = line.iter().position(|byte| *byte == b':')?;
    let name = str::from_utf8(&line[..colon]).ok()?;
    let is_name = name.starts_with(|first: char| first.is_ascii_graphic())
        && name.chars().all(|character| character.is_ascii_graphic() || character == ' ');
    is_name.then_some((name, line[colon + 1..].trim_ascii()))
}
