//! Scalars have the values that an independent reader gives them, and no part of a text is lost.

use m3_yaml::{Document, Limits, parse};
use serde_json::Value;
use std::path::Path;

#[test]
fn numbers_and_booleans_have_their_canonical_forms() {
    let words = "yes,No,oN,y,TRUE,'yes',0,-0,+7,010,0_1,1_000,1__0,_1,0x1F,-0X1f,0x+1,0o17,0b11,1.10,\
                 .5,5.,1e3,1_0.5,nan,inf,10s,1.2.3,18446744073709551615,18446744073709551616,\
                 !!str 010,!!int \"0x10\",!!bool 'true',!!binary aGk=,é1";

    for word in words.split(',') {
        // A JSON value cannot hold an integer above 64 bits, so parse such a number as a float.
        let as_float = |_| serde_saphyr::from_str::<f64>(word).map(Value::from);
        let expected = match serde_saphyr::from_str(word).or_else(as_float).unwrap() {
            Value::String(text) => text,
            Value::Number(number) if number.is_f64() => number.as_f64().unwrap().to_string(),
            other => other.to_string(),
        };
        let document = parse(Path::new(""), word, Limits::DEFAULT).unwrap();
        assert_eq!(document.root.canonical(), expected, "{word}");
    }
}

#[test]
fn a_document_after_empty_ones_and_a_null_key_are_errors() {
    for (text, line) in [("a: 1\n---\n---\nb: 2", 4), ("---\n# a\n---\n---\nb: 2", 5), ("~: 1", 1)]
    {
        let tree = parse(Path::new(""), text, Limits::DEFAULT).and_then(Document::only);
        assert_eq!(tree.unwrap_err().line, line, "{text}");
    }
}
