//! Parsing of HTTP responses that are slightly malformed, or ambiguous.

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\n";
const CHUNKED: &str = "Transfer-Encoding: chunked\r\n";

/// Parses `response` one byte at a time. Returns the body, and whether the connection can be
/// reused.
fn read(response: &str) -> Result<(String, bool), ResponseError> {
    let mut reader = ResponseReader::default();
    let mut bytes = response.as_bytes().chunks(1);
    while reader.head()?.is_none() {
        reader.push(bytes.next().unwrap_or_default());
    }

    let mut body = Vec::new();
    loop {
        match reader.body(&mut body)? {
            Progress::Piece => {}
            Progress::Starved => reader.push(bytes.next().unwrap_or_default()),
            Progress::Done => return Ok((String::from_utf8(body).unwrap(), reader.is_reusable())),
        }
    }
}

#[test]
fn what_go_accepts_is_read() {
    let sized = |head: &str| format!("{head}Content-Length: 2\r\n\r\nab");
    let chunks = "2\r\nab\r\n0\r\n\r\n";
    for (response, is_reusable) in [
        (sized("HTTP/1.1 200\r\n"), true),
        (sized("HTTP/1.1   200  Très bien\r\n"), true),
        (sized("HTTP/1.2 200 OK\r\n"), true),
        (sized("HTTP/2.0 200 OK\r\n"), true),
        (sized("\r\nHTTP/1.1 200 OK\r\n"), true),
        (sized("HTTP/1.0 200 OK\r\n"), false),
        (sized("HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\n"), true),
        (sized(&format!("HTTP/1.0 200 OK\r\n{CHUNKED}")), false),
        (sized(&format!("HTTP/1.1 103 Hints\r\nLink: a\r\n\r\n{OK}")), true),
        (sized(&format!("{OK}Content-Length: 2 \r\n")), true),
        (sized(&format!("{OK}Server : tiny\r\nMy Name: a\r\nContent-Length : 1\r\n")), true),
        (sized(&format!("{OK}{}", "Set-Cookie: a\r\n".repeat(500))), true),
        (format!("{OK}Content-Length:\r\n\t2\r\n\r\nab"), true),
        ("HTTP/1.1 200 OK\nContent-Length: 2\n\nab".to_owned(), true),
        (format!("{OK}Content-Length: 9\r\n{CHUNKED}\r\n{chunks}"), false),
        (format!("{OK}{CHUNKED}\r\n0000000000000002 \t\r\nab\r\n0 \r\n\r\n"), true),
    ] {
        assert_eq!(read(&response), Ok(("ab".to_owned(), is_reusable)), "{response:.200}");
    }

    let signed = "1;signature=0123456789\r\na\r\n".repeat(2000);
    let (body, _) = read(&format!("{OK}{CHUNKED}\r\n{signed}0\r\n\r\n")).unwrap();
    assert_eq!(body.len(), 2000);
}

#[test]
fn what_has_no_clear_meaning_is_rejected() {
    for response in [
        "HTTP/1.1 20 OK\r\n\r\n".to_owned(),
        "HTTP/1.1 +20 OK\r\n\r\n".to_owned(),
        format!("{OK} folded: first\r\n\r\n"),
        format!("{OK}no colon\r\n\r\n"),
        format!("{OK}A: b\rc\r\n\r\n"),
        format!("{OK}Content-Length: 1\r\nContent-Length: 2\r\n\r\nab"),
        format!("{OK}Transfer-Encoding: gzip\r\nContent-Length: 2\r\n\r\nab"),
        format!("{OK}{CHUNKED}\r\n1 1\r\na\r\n0\r\n\r\n"),
    ] {
        assert!(matches!(read(&response), Err(ResponseError::Malformed(_))), "{response}");
    }
}
