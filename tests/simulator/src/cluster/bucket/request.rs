//! A request to the simulated bucket. Its signature is not checked.

use m3_io::sim::HostId;
use std::fmt;
use std::rc::Rc;

pub(super) const BUCKET_NAME: &str = "old";
/// The prefix of the nodes' URL. No request may reach beyond it.
pub(super) const PREFIX: &str = "m3ring/";

/// The run of a node that has sent a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sender {
    pub host: HostId,
    /// How often its machine had started a node, and had got another disk.
    pub starts: u32,
    pub disks_lost: u32,
    /// Whether the request may have taken effect after the node's later ones.
    pub is_delayed: bool,
}

pub(super) struct Request {
    pub sender: Sender,
    pub method: String,
    /// Without the [`PREFIX`]; empty for the bucket itself.
    pub key: String,
    query: Vec<(String, String)>,
    /// The first and the last byte to read.
    pub range: Option<(usize, usize)>,
    pub body: Rc<[u8]>,
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {:?} of n{}", self.method, self.key, self.query, self.sender.host.0)
    }
}

impl Request {
    pub(super) fn parse(sender: Sender, head: &str, body: Vec<u8>) -> Self {
        let mut words = head.split(' ');
        let method = words.next().expect("a method").to_owned();
        let (path, query) = words.next().and_then(|to| to.split_once('?')).expect("it is signed");
        let key = path.strip_prefix(&format!("/{BUCKET_NAME}/")).expect("there is one bucket");
        let key = if key.is_empty() { key } else { below_prefix(key) };

        // Of the characters in keys, only the slash is escaped.
        let parameter = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (name.to_owned(), value.replace("%2F", "/"))
        };
        let query = query.split('&').filter(|pair| !pair.starts_with("X-Amz-")).map(parameter);

        let range = head.lines().find_map(|line| line.split_once(": bytes=")?.1.split_once('-'));
        let position = |text: &str| text.parse().expect("a range has both ends");
        Self {
            sender,
            method,
            key: key.to_owned(),
            query: query.collect(),
            range: range.map(|(first, last)| (position(first), position(last))),
            body: body.into(),
        }
    }

    pub(super) fn full_key(key: &str) -> String {
        format!("{PREFIX}{key}")
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn listed_prefix(&self) -> &str {
        below_prefix(self.parameter("prefix").unwrap_or_default())
    }

    pub(super) fn is(&self, method: &str, key: &str) -> bool {
        self.method == method && self.key == key
    }

    pub(super) fn is_on_claim(&self, method: &str) -> bool {
        self.method == method && self.key.contains("/claims/")
    }
}

fn below_prefix(key: &str) -> &str {
    key.strip_prefix(PREFIX).unwrap_or_else(|| panic!("{key:?} is outside of the prefix"))
}
