//! Every RPC between nodes. An input is the kind, two bytes for the length of the request, the
//! request, and the response.

use m3_coordinator::rpc::{self, Body, Rpc, RpcError, Visitor};
use m3_metric::wire::Reader;

/// Most memory of a message.
const MEMORY_MAX: usize = 1 << 20;

/// The bytes of a request and of its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exchange {
    pub kind: u8,
    pub request: Vec<u8>,
    pub response: Vec<u8>,
}

impl Exchange {
    pub fn new<R: Rpc>(request: &R, response: &R::Response) -> Self {
        let request = request.encode();
        let response = response.encode();
        Self { kind: R::KIND, request, response }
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
            let request = bytes(words[2]);
            let response = bytes(words[3]);
            (words[0], Self { kind: number(1), request, response })
        })
    }

    /// An input of [`run`].
    ///
    /// # Panics
    /// If the request is longer than two bytes can say.
    #[must_use]
    pub fn to_input(&self) -> Vec<u8> {
        let len = u16::try_from(self.request.len()).expect("a short request").to_le_bytes();
        [&[self.kind][..], &len, &self.request, &self.response].concat()
    }

    /// Decodes both messages and encodes them again.
    ///
    /// # Errors
    /// The kind is unknown, or a message is malformed.
    pub fn encode_again(&self) -> Result<Self, RpcError> {
        self.convert_within(MEMORY_MAX)
    }

    fn convert_within(&self, memory_max: usize) -> Result<Self, RpcError> {
        let result = Err(RpcError::UnknownKind(self.kind));
        let mut conversion = Conversion { from: self, memory_max, result };
        rpc::for_each(&mut conversion);
        conversion.result
    }
}

struct Conversion<'a> {
    from: &'a Exchange,
    memory_max: usize,
    result: Result<Exchange, RpcError>,
}

impl Visitor for Conversion<'_> {
    fn visit<R: Rpc>(&mut self) {
        let Exchange { kind, request, response } = self.from;
        if *kind == R::KIND {
            let request = R::decode(&(), &mut Reader::new(request, self.memory_max));
            self.result = request.and_then(|request| {
                let from = &mut Reader::new(response, self.memory_max);
                Ok(Exchange::new(&request, &Body::decode(&request, from)?))
            });
        }
    }
}

/// Reads `data` as a request of another node, and the response to it.
///
/// # Panics
/// If what was decoded does not survive being encoded and decoded.
pub fn run(data: &[u8]) {
    let Some((&[kind, low, high], rest)) = data.split_first_chunk() else { return };
    let (request, response) = rest.split_at(rest.len().min(u16::from_le_bytes([low, high]).into()));
    let input = Exchange { kind, request: request.to_vec(), response: response.to_vec() };
    let Ok(encoded) = input.encode_again() else { return };

    // Missing fields have been filled in, which may take more memory.
    let again = encoded.convert_within(2 * MEMORY_MAX);
    assert!(again.expect("it was encoded here") == encoded, "another message");
}
