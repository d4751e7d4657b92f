//! The CORS headers, which tell a browser whose pages may read a response.

/// The pages that may read a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Cors {
    #[default]
    AnyOrigin,
    /// The origin of the request, which is among the allowed ones.
    Origin(String),
    /// Only the node's own pages.
    SameOrigin,
}

/// As in M3.
const METHODS_AND_HEADERS: &[u8] = b"Access-Control-Allow-Headers: accept, content-type, \
    authorization\r\nAccess-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n";

impl Cors {
    /// Appends the headers to the head of a response.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        if *self != Self::AnyOrigin {
            out.extend_from_slice(b"Vary: Origin\r\n");
        }
        let origin = match self {
            Self::AnyOrigin => "*",
            Self::Origin(origin) => origin,
            Self::SameOrigin => return,
        };

        out.extend_from_slice(b"Access-Control-Allow-Origin: ");
        out.extend_from_slice(origin.as_bytes());
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(METHODS_AND_HEADERS);
    }
}
