//! Responses of other sites: the result does not depend on how they are cut, and no response is
//! complete without its last byte unless it ends with the connection.

use crate::cut::Cut;
use m3_http::wire::response::{PIECE_BYTES_MAX, Progress, ResponseError, ResponseReader};

#[derive(Debug, PartialEq, Eq)]
struct Response {
    status: u16,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    ends_with_connection: bool,
}

/// Reads `data` as all that a server sends before it closes the connection.
pub fn run(data: &[u8]) {
    let whole = read(data, Cut::Whole).ok().map(|(response, _)| response);
    for cut in Cut::all(data) {
        // Which of two errors is found first depends on the cut.
        let read = read(data, cut).ok();
        assert_eq!(read.as_ref().map(|(response, _)| response), whole.as_ref(), "cut as {cut:?}");
        if let (Cut::Bytes, Some((response, len))) = (cut, read) {
            let is_cut_noticed = self::read(&data[..len - 1], Cut::Whole).is_err();
            assert!(is_cut_noticed || response.ends_with_connection);
        }
    }
}

/// The response, and how many bytes were pushed until it was complete.
fn read(data: &[u8], cut: Cut) -> Result<(Response, usize), ResponseError> {
    let mut reader = ResponseReader::default();
    let mut ends = cut.ends(data.len());
    let mut at = 0;
    ends.push(data.len());
    ends.reverse();

    let mut push = |reader: &mut ResponseReader| {
        let end = ends.pop().expect("nothing is awaited from a closed connection");
        reader.push(&data[std::mem::replace(&mut at, end)..end]);
    };
    let head = loop {
        push(&mut reader);
        if let Some(head) = reader.head()? {
            break head;
        }
    };

    let mut body = Vec::new();
    loop {
        let before = body.len();
        match reader.body(&mut body)? {
            Progress::Piece => assert!(body.len() - before <= data.len().max(PIECE_BYTES_MAX)),
            Progress::Starved => push(&mut reader),
            Progress::Done => break,
        }
    }

    assert!(!(head.ends_with_connection && reader.is_reusable()));
    let headers = head.headers.iter().map(|(name, value)| (name.into(), value.into())).collect();
    let status = head.status;
    let ends_with_connection = head.ends_with_connection;
    Ok((Response { status, headers, body, ends_with_connection }, at))
}
