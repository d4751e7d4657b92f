//! Every RPC between nodes, in every protocol version. An input is the kind, the version, two bytes
//! for the length of the request, the request, and the response.

use m3_coordinator::rpc::{self, Body, Rpc, RpcError, Visitor};
use m3_metric::wire::Reader;
use m3_peer::frame::VERSIONS;

/// Most memory of a message.
const MEMORY_MAX: usize = 1 << 20;

/// The bytes of a request and of its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exchange {
    pub kind: u8,
    pub version: u8,
    pub request: Vec<u8>,
    pub response: Vec<u8>,
}

impl Exchange {
    pub fn new<R: Rpc>(version: u8, request: &R, response: &R::Response) -> Self {
        let request = request.encode(version);
        let response = response.encode(version);
        Self { kind: R::KIND, version, request, response }
    }

    /// The exchanges of `rpcs.txt`, each with the first word of its line.
    ///
    /// # Panics
    /// If a line is malformed.
    pub fn pinned() -> impl Iterator<Item = (&'static str, Self)> {
        include_str!("../rpcs.txt").lines().filter(|line| !line.starts_with('#')).map(|line| {
            let words: Vec<_> = line.split(' ').collect();
            let number = |at: usize| words[at].parse().expect("a number");
            let bytes = |hex: &str| {
                let byte = |at| u8::from_str_radix(&hex[2 * at..][..2], 16).expect("hex digits");
                (0..hex.len() / 2).map(byte).collect()
            };
            let request = bytes(words[3]);
            let response = bytes(words[4]);
            (words[0], Self { kind: number(1), version: number(2), request, response })
        })
    }

    /// An input of [`run`].
    ///
    /// # Panics
    /// If the request is longer than two bytes can say.
    #[must_use]
    pub fn to_input(&self) -> Vec<u8> {
        let len = u16::try_from(self.request.len()).expect("a short request").to_le_bytes();
        [&[self.kind, self.version][..], &len, &self.request, &self.response].concat()
    }

    /// Decodes both messages and encodes them in `version`.
    ///
    /// # Errors
    /// The kind is unknown, or a message is malformed.
    pub fn convert(&self, version: u8) -> Result<Self, RpcError> {
        self.convert_within(version, MEMORY_MAX)
    }

    fn convert_within(&self, version: u8, memory_max: usize) -> Result<Self, RpcError> {
        let result = Err(RpcError::UnknownKind(self.kind));
        let mut conversion = Conversion { from: self, version, memory_max, result };
        rpc::for_each(&mut conversion);
        conversion.result
    }
}

struct Conversion<'a> {
    from: &'a Exchange,
    version: u8,
    memory_max: usize,
    result: Result<Exchange, RpcError>,
}

impl Visitor for Conversion<'_> {
    fn visit<R: Rpc>(&mut self) {
        let Exchange { kind, version, request, response } = self.from;
        if *kind == R::KIND {
            let request = R::decode(&(), *version, &mut Reader::new(request, self.memory_max));
            self.result = request.and_then(|request| {
                let from = &mut Reader::new(response, self.memory_max);
                Ok(Exchange::new(self.version, &request, &Body::decode(&request, *version, from)?))
            });
        }
    }
}

/// Reads `data` as a request of another node, and the response to it.
///
/// # Panics
/// If what was decoded does not survive being encoded and decoded in every version.
pub fn run(data: &[u8]) {
    let Some((&[kind, version, low, high], rest)) = data.split_first_chunk() else { return };
    let (request, response) = rest.split_at(rest.len().min(u16::from_le_bytes([low, high]).into()));
    let input = Exchange { kind, version, request: request.to_vec(), response: response.to_vec() };
    for version in VERSIONS {
        let Ok(encoded) = input.convert(version) else { return };
        // Missing fields have been filled in, and another version may need more memory.
        let again = encoded.convert_within(version, 2 * MEMORY_MAX);
        assert!(again.expect("it was encoded here") == encoded, "another message");
    }
}
