//! Parses a list or a watch while it arrives, one object at a time.
//!
//! Always holds: the reader's memory is bounded, however long the response is.

use crate::kind::Kind;
use crate::objects::{Name, Object, name_of};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::Arc;

/// The most bytes of an object or an event. A character that is escaped as `\u003c` counts as one
/// byte, since the API server limits the size of objects before escaping.
const OBJECT_BYTES_MAX: usize = 4 << 20;
/// The most bytes of a list's JSON outside its items.
const ENVELOPE_BYTES_MAX: usize = 64 << 10;
/// The brackets that are open around the items of a list: `{"items": [`.
const ITEMS_DEPTH: usize = 2;

#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    #[error("an object in the response has more than {} MiB", OBJECT_BYTES_MAX >> 20)]
    TooLarge,
    #[error("the response is malformed: {0}")]
    Malformed(&'static str),
    #[error("the response is malformed: {0}")]
    Json(#[from] serde_json::Error),
    #[error("status {}: {:.300}", .0.code, .0.message)]
    Status(Status),
}

/// An error of the API, as the body of a response or as an event.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    pub code: u16,
    pub message: String,
}

/// The objects that one piece of a response has completed.
#[derive(Debug, Default)]
pub struct Batch {
    /// Objects in their order; `None` for a deleted one.
    pub objects: Vec<(Name, Option<Arc<Object>>)>,
    /// The resource version from which a watch resumes after these objects.
    pub version: Option<String>,
}

/// The metadata of one page of a list.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Page {
    pub resource_version: String,
    /// The token for the next page; empty on the last one.
    #[serde(rename = "continue")]
    pub next: String,
}

/// An event without the fields that depend on the kind.
#[derive(Deserialize)]
struct EventHead {
    r#type: String,
    object: ObjectHead,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectHead {
    metadata: Page,
    code: u16,
    message: String,
}

pub struct Reader {
    kind: Kind,
    is_watch: bool,
    /// The number of brackets and braces that are currently open.
    depth: usize,
    is_in_text: bool,
    is_escaped: bool,
    /// Whether the position is within the events of a watch, or the items of a list.
    is_in_objects: bool,
    object: Vec<u8>,
    /// The number of `\u` in `object`.
    escapes: usize,
    envelope: Vec<u8>,
}

impl Reader {
    #[must_use]
    pub const fn new(kind: Kind, is_watch: bool) -> Self {
        Self {
            kind,
            is_watch,
            depth: 0,
            is_in_text: false,
            is_escaped: false,
            is_in_objects: is_watch,
            object: Vec::new(),
            escapes: 0,
            envelope: Vec::new(),
        }
    }

    /// Parses the next bytes of a Kubernetes list or watch response, and returns the objects that
    /// they complete.
    pub fn read(&mut self, bytes: &[u8]) -> Result<Batch, ResponseError> {
        let objects_depth = if self.is_watch { 0 } else { ITEMS_DEPTH };
        let mut batch = Batch::default();

        for &byte in bytes {
            if self.is_in_objects && self.depth == objects_depth {
                match byte {
                    b'{' => {}
                    b',' | b' ' | b'\t' | b'\r' | b'\n' => continue,
                    b']' if !self.is_watch => self.is_in_objects = false,
                    _ => return Err(ResponseError::Malformed("expected a JSON object")),
                }
            }
            self.follow_syntax(byte)?;

            if !self.is_in_objects {
                self.envelope.push(byte);
                if self.envelope.len() > ENVELOPE_BYTES_MAX {
                    return Err(ResponseError::Malformed("expected a list with items"));
                }
                self.is_in_objects = byte == b'[' && !self.is_in_text && self.depth == ITEMS_DEPTH;
                continue;
            }

            self.object.push(byte);
            if self.object.len() > OBJECT_BYTES_MAX + 5 * self.escapes.min(OBJECT_BYTES_MAX / 2) {
                return Err(ResponseError::TooLarge);
            }
            if self.depth == objects_depth {
                let json = std::mem::take(&mut self.object);
                self.escapes = 0;
                self.parse(&json, &mut batch)?;
            }
        }
        Ok(batch)
    }

    fn follow_syntax(&mut self, byte: u8) -> Result<(), ResponseError> {
        match byte {
            _ if self.is_escaped => {
                self.is_escaped = false;
                self.escapes += usize::from(byte == b'u');
            }
            b'"' => self.is_in_text = !self.is_in_text,
            _ if self.is_in_text => self.is_escaped = byte == b'\\',
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => {
                let unmatched = ResponseError::Malformed("a bracket is closed that is not open");
                self.depth = self.depth.checked_sub(1).ok_or(unmatched)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn parse(&self, json: &[u8], batch: &mut Batch) -> Result<(), ResponseError> {
        let mut is_deleted = false;
        if self.is_watch {
            let EventHead { r#type, object } = serde_json::from_slice(json)?;
            let ObjectHead { metadata, code, message } = object;
            if r#type == "ERROR" {
                return Err(ResponseError::Status(Status { code, message }));
            }
            if metadata.resource_version.is_empty() {
                return Err(ResponseError::Malformed("an event has no resourceVersion"));
            }

            batch.version = Some(metadata.resource_version);
            match r#type.as_str() {
                "ADDED" | "MODIFIED" => {}
                "DELETED" => is_deleted = true,
                "BOOKMARK" => return Ok(()),
                _ => return Err(ResponseError::Malformed("an event has an unknown type")),
            }
        }

        let object = Object::parse(self.kind, json, self.is_watch)?;
        let metadata = object.metadata();
        if metadata.name.is_empty() {
            return Err(ResponseError::Malformed("an object has no name"));
        }
        let name = name_of(&metadata.namespace, &metadata.name).into();
        batch.objects.push((name, (!is_deleted).then(|| Arc::new(object))));
        Ok(())
    }

    /// Ends the response of a watch. Fails if it was cut off within an event.
    pub fn finish_watch(self) -> Result<(), ResponseError> {
        let cut = ResponseError::Malformed("it ends within an event");
        if self.object.is_empty() { Ok(()) } else { Err(cut) }
    }

    /// Ends one page of a list, and returns its metadata.
    pub fn finish(self) -> Result<Page, ResponseError> {
        #[derive(Deserialize)]
        struct Envelope {
            metadata: Page,
            /// `items` must be present. Otherwise an unrelated JSON object could pass for an empty
            /// list, and all targets would be removed.
            #[serde(rename = "items", deserialize_with = "Option::deserialize")]
            _items: Option<Vec<IgnoredAny>>,
        }

        let page = serde_json::from_slice::<Envelope>(&self.envelope)?.metadata;
        if page.resource_version.is_empty() {
            return Err(ResponseError::Malformed("a list has no resourceVersion"));
        }
        Ok(page)
    }
}
