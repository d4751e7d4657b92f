//! Deserializes a tree with serde. An error names the key, its line and what is expected.

use crate::spelling::nearest;
use crate::tree::{Entry, Node, Tree};
use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use std::fmt;
use std::slice::Iter;

#[derive(Debug, thiserror::Error)]
#[error("line {line}: {words}")]
pub struct DocumentError {
    /// Zero until an enclosing value adds its line.
    pub line: usize,
    /// The path of keys, and what is wrong.
    pub words: String,
}

pub fn from_tree<T: DeserializeOwned>(tree: &Tree) -> Result<T, DocumentError> {
    T::deserialize(TreeDeserializer(tree)).map_err(|error| error.at(tree.line))
}

impl DocumentError {
    /// Sets the line, unless a more precise one is known.
    const fn at(mut self, line: usize) -> Self {
        if self.line == 0 {
            self.line = line;
        }
        self
    }
}

impl Error for DocumentError {
    fn custom<T: fmt::Display>(words: T) -> Self {
        Self { line: 0, words: words.to_string() }
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        Self::custom(match nearest(field, expected.iter().copied()) {
            Some(nearest) => format!("unknown key {field}; did you mean {nearest}?"),
            None => format!("unknown key {field}; there are: {}", expected.join(", ")),
        })
    }

    fn missing_field(field: &'static str) -> Self {
        Self::custom(format_args!("{field} is missing"))
    }
}

/// A serde deserializer over a YAML tree. A key without a value counts as an empty string, list or
/// map.
#[derive(Clone, Copy)]
struct TreeDeserializer<'a>(&'a Tree);

impl TreeDeserializer<'_> {
    fn unquoted(self) -> Tree {
        Tree { is_plain: true, ..self.0.clone() }
    }

    fn mismatch(self, expected: &str) -> DocumentError {
        DocumentError::custom(format_args!("expected {expected}, found {:?}", self.0.describe()))
    }
}

/// Scalars are stored as text and parsed into the type that the visitor expects.
macro_rules! read_scalars {
    ($($method:ident $visit:ident $expected:literal,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DocumentError> {
            match &self.0.node {
                Node::Scalar(_) => match self.unquoted().canonical().parse() {
                    Ok(value) => visitor.$visit(value),
                    Err(_) => Err(self.mismatch($expected)),
                },
                _ => Err(self.mismatch($expected)),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for TreeDeserializer<'_> {
    type Error = DocumentError;

    read_scalars! {
        deserialize_bool visit_bool "true or false",
        deserialize_i64 visit_i64 "a whole number",
        deserialize_u64 visit_u64 "a whole number of at least 0",
        deserialize_f64 visit_f64 "a number",
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        match &self.0.node {
            Node::Null => visitor.visit_unit(),
            Node::Scalar(text) => visitor.visit_str(text),
            Node::List(_) => self.deserialize_seq(visitor),
            Node::Map(_) => self.deserialize_map(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        match &self.0.node {
            Node::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        match &self.0.node {
            Node::Null => visitor.visit_str(""),
            Node::Scalar(text) => visitor.visit_str(text),
            _ => Err(self.mismatch("a text")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        match &self.0.node {
            Node::Null => visitor.visit_seq(Items([].iter())),
            Node::List(items) => visitor.visit_seq(Items(items.iter())),
            _ => Err(self.mismatch("a list")),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DocumentError> {
        match &self.0.node {
            Node::Null => visitor.visit_map(Entries { rest: [].iter(), last: None }),
            Node::Map(entries) => visitor.visit_map(Entries { rest: entries.iter(), last: None }),
            _ => Err(self.mismatch("keys")),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DocumentError> {
        self.deserialize_map(visitor)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i128 u8 u16 u32 u128 f32 char bytes byte_buf unit unit_struct newtype_struct
        tuple tuple_struct enum identifier ignored_any
    }
}

struct Items<'a>(Iter<'a, Tree>);

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = DocumentError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DocumentError> {
        let Some(item) = self.0.next() else { return Ok(None) };
        seed.deserialize(TreeDeserializer(item)).map(Some).map_err(|error| error.at(item.line))
    }
}

struct Entries<'a> {
    rest: Iter<'a, Entry>,
    /// The entry whose key was read.
    last: Option<&'a Entry>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = DocumentError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DocumentError> {
        self.last = self.rest.next();
        let Some(entry) = self.last else { return Ok(None) };
        let key = StrDeserializer::<DocumentError>::new(&entry.key);
        seed.deserialize(key).map(Some).map_err(|error| error.at(entry.line))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, DocumentError> {
        let entry = self.last.expect("serde reads a value after its key");
        seed.deserialize(TreeDeserializer(&entry.value)).map_err(|error| {
            let mut error = error.at(entry.line);
            error.words = format!("{}: {}", entry.key, error.words);
            error
        })
    }
}
