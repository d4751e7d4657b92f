//! The description of a request that can have any size.
//!
//! In a template, what stands between `«` and `»` is repeated as often as fits, with its number in
//! place of `§`. `«100×…»` is repeated at most 100 times. `NOW` is the time in seconds.

use super::WORK_MAX;
use m3_io::sim::EPOCH_NS;
use m3_metric::limits::{ADMIN_BODY_BYTES_MAX, FORM_BYTES_MAX, HEAD_BYTES_MAX};
use std::fmt;

pub(super) const NOW_S: i64 = EPOCH_NS / 1_000_000_000;
/// The limit of a header with JSON.
const HEADER_BYTES_MAX: usize = 128 << 10;

#[derive(Clone, Copy)]
enum Content {
    /// Parameters: in the URL for GET and DELETE, otherwise in the body.
    Form(&'static str),
    Text(&'static str),
    /// What it is, and a function that builds it within a number of bytes.
    Binary(&'static str, fn(usize) -> Vec<u8>),
}

#[derive(Clone, Copy)]
pub(super) struct Input {
    /// The method, the path as the routing table has it, and perhaps a template of parameters.
    pub(super) endpoint: &'static str,
    content: Content,
    bytes_max: usize,
    headers: &'static str,
    /// For the last name in braces; `None` is what an earlier input has created.
    name: Option<&'static str>,
    status: Option<u16>,
    pub(super) grpc_calls: Option<usize>,
    pub(super) creates: bool,
    pub(super) work_max: u64,
    pub(super) unreserved_bytes: u64,
}

/// A request to `endpoint` without parameters, whose cost therefore depends only on the stored
/// data.
pub(super) fn bare(endpoint: &'static str) -> Input {
    form(endpoint, "")
}

pub(super) fn form(endpoint: &'static str, template: &'static str) -> Input {
    Input::new(endpoint, Content::Form(template))
        .within(FORM_BYTES_MAX.min(HEAD_BYTES_MAX - 1024))
        .headers("Content-Type: application/x-www-form-urlencoded\r\n")
}

pub(super) fn text(endpoint: &'static str, template: &'static str) -> Input {
    Input::new(endpoint, Content::Text(template))
}

pub(super) fn binary(
    endpoint: &'static str,
    what: &'static str,
    build: fn(usize) -> Vec<u8>,
) -> Input {
    Input::new(endpoint, Content::Binary(what, build))
        .headers("Content-Type: application/x-protobuf\r\n")
}

impl Input {
    fn new(endpoint: &'static str, content: Content) -> Self {
        Self {
            endpoint,
            content,
            bytes_max: ADMIN_BODY_BYTES_MAX,
            headers: "",
            name: Some("n"),
            status: None,
            grpc_calls: None,
            creates: false,
            work_max: WORK_MAX,
            unreserved_bytes: 0,
        }
    }

    pub(super) fn within(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }

    pub(super) fn headers(self, headers: &'static str) -> Self {
        Self { headers, ..self }
    }

    /// Sends the request by gRPC: as `calls` concurrent calls on one connection, each with the body
    /// as its message.
    pub(super) fn by_grpc(self, calls: usize) -> Self {
        Self { grpc_calls: Some(calls), ..self }
    }

    pub(super) fn named(self, name: &'static str) -> Self {
        Self { name: Some(name), ..self }
    }

    pub(super) fn creating(self) -> Self {
        Self { creates: true, ..self }
    }

    pub(super) fn of_created(self) -> Self {
        Self { name: None, ..self }
    }

    /// Expects the error `status`, for a request that is invalid or that a simulated standalone
    /// node cannot carry out.
    pub(super) fn rejected(self, status: u16) -> Self {
        Self { status: Some(status), ..self }
    }

    /// Allows the request `factor` times the usual work without yielding to other tasks
    /// ([`WORK_MAX`]). This is for the steps that `docs/limits.md` lists as not yielding.
    pub(super) fn stalling(self, factor: u64) -> Self {
        Self { work_max: factor * WORK_MAX, ..self }
    }

    /// Allows the node to allocate `mib` MiB more than its memory limit during this request.
    pub(super) fn unreserved(self, mib: u64) -> Self {
        Self { unreserved_bytes: mib << 20, ..self }
    }

    pub(super) fn is_expected(&self, status: u16) -> bool {
        self.status.map_or((200..300).contains(&status), |expected| expected == status)
    }

    pub(super) fn method_and_path(&self) -> (&'static str, &'static str) {
        let before_params = self.endpoint.split('?').next().unwrap_or_default();
        before_params.split_once(' ').expect("a method and a path")
    }

    /// Builds the request, at its largest size halved `halvings` times; `None` if that leaves no
    /// content. `created` is the name of what an earlier request has created, for a placeholder in
    /// the path.
    pub(super) fn request(&self, halvings: u32, created: &str) -> Option<Vec<u8>> {
        let (method, path) = self.method_and_path();
        let path = path.replace("{namespace}", "default");
        let name = self.name.unwrap_or(created);
        let parts = path.split('/').map(|part| if part.starts_with('{') { name } else { part });
        let path = parts.collect::<Vec<_>>().join("/");

        let params = self.endpoint.split_once('?').map_or("", |(_, params)| params);
        let mut params = expand(params, HEAD_BYTES_MAX - 1024, 0)?;
        let body = match self.content {
            Content::Form(template) if matches!(method, "GET" | "DELETE") => {
                params = expand(&template.replace('"', "%22"), self.bytes_max, halvings)?;
                Vec::new()
            }
            Content::Form(template) | Content::Text(template) => {
                expand(template, self.bytes_max, halvings)?.into_bytes()
            }
            Content::Binary(_, build) => {
                build(Some(self.bytes_max >> halvings).filter(|bytes| *bytes >= 1024)?)
            }
        };
        if self.grpc_calls.is_some() {
            return Some(body);
        }

        let head = format!(
            "{method} {path}?{params} HTTP/1.1\r\nHost: m3ring\r\n{}Content-Length: {}\r\n\r\n",
            expand(self.headers, HEADER_BYTES_MAX, 0)?,
            body.len()
        );
        Some([head.into_bytes(), body].concat())
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Content::Form(text) | Content::Text(text) | Content::Binary(text, _)) = self.content;
        let repeated = &text[text.find('«').unwrap_or(0)..];
        write!(f, "{} {:.40}", self.endpoint, repeated.replace('\n', " "))
    }
}

/// Expands `template` by repeating each part between `«` and `»`. The parts share `bytes_max`
/// evenly, and their size is halved `halvings` times. `None` if the halving leaves no repetition of
/// any part.
pub(super) fn expand(template: &str, bytes_max: usize, halvings: u32) -> Option<String> {
    let template = template.replace("NOW", &NOW_S.to_string());
    let mut sections = template.split('«');
    let mut out = sections.next()?.to_owned();
    let share = bytes_max.saturating_sub(template.len()) / sections.clone().count().max(1);
    let mut has_part = halvings == 0;

    for section in sections {
        let (part, after) = section.split_once('»').expect("the part ends");
        let (count_max, part) = match part.split_once('×') {
            Some((count, part)) => (count.parse().expect("a count"), part),
            None => (usize::MAX, part),
        };
        let repeated = repeat(part, count_max >> halvings, share >> halvings);
        has_part |= !repeated.is_empty();
        out.extend([&repeated, after]);
    }
    has_part.then_some(out)
}

fn repeat(part: &str, count_max: usize, bytes_max: usize) -> String {
    let pieces: Vec<_> = part.split('§').collect();
    if pieces.len() == 1 {
        return part.repeat(count_max.min(bytes_max / part.len()));
    }

    let mut out = String::new();
    for number in 0..count_max {
        let next = pieces.join(&number.to_string());
        if out.len() + next.len() > bytes_max {
            break;
        }
        out += &next;
    }
    out
}
