//! Decodes the pickles of carbon clients: `[(path, (seconds, value)), ...]`, and nothing else.
//!
//! A pickle is a program for a stack machine, which in Python can call any function. This decoder
//! supports only numbers, strings, tuples and lists, in protocols 0 to 5, and rejects the rest.
//! Strings are not copied out of the message.
//!
//! Format: Python's `Lib/pickletools.py`; a message has a four-byte big-endian length prefix.
#![warn(clippy::arithmetic_side_effects)]

use crate::number;

/// Longest message in bytes, as in carbon.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Bytes of a message's length prefix.
pub const PREFIX_BYTES: usize = 4;
/// A reader keeps its memory after a message of at most this many bytes.
const KEEP_BYTES: usize = 64 << 10;
/// The latest protocol of pickles.
const PROTOCOL_MAX: u8 = 5;
const HINT: &str = "a message is a pickled list [(path, (seconds, value)), ...]";

/// Why a pickle message is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PickleError {
    #[error("the pickle is truncated; {HINT}")]
    Short,
    #[error(
        "the pickle has operation '{}', which numbers, strings, tuples and lists do not need; {HINT}",
        .0.escape_ascii()
    )]
    Foreign(u8),
    /// An operation does not find its operands.
    #[error("the pickle is corrupt; {HINT}")]
    Broken,
    #[error("the pickle is not a list; {HINT}")]
    NoList,
}

/// A value on the stack.
#[derive(Clone, Copy, Debug)]
enum Value {
    /// Of no use for a sample.
    Other,
    Number(f64),
    /// The position of a string in the message.
    Text(u32, u32),
    /// A tuple of two, as an index into `pairs`.
    Pair(u32),
    /// A list or another tuple, as an index into `lists`.
    List(u32),
}

/// A pickled sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Pickled<'a> {
    pub(super) path: &'a [u8],
    pub(super) seconds: f64,
    pub(super) value: f64,
}

/// Reads messages; keeps its memory from one to the next.
#[derive(Debug, Default)]
pub(super) struct Reader {
    stack: Vec<Value>,
    /// Heights of the stack.
    marks: Vec<usize>,
    memo: Vec<Value>,
    pairs: Vec<[Value; 2]>,
    lists: Vec<Vec<Value>>,
}

/// Splits the first message off `rest`, without its prefix; `None` if it is incomplete.
pub(super) fn next_message<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (prefix, after) = rest.split_first_chunk::<PREFIX_BYTES>()?;
    let len = usize::try_from(u32::from_be_bytes(*prefix)).ok()?;
    let (message, after) = after.split_at_checked(len)?;
    *rest = after;
    Some(message)
}

impl Reader {
    /// Calls `each` with every sample of `message`, or with `None` for an element that is not a
    /// sample.
    pub(super) fn read(
        &mut self,
        message: &[u8],
        mut each: impl FnMut(Option<Pickled<'_>>),
    ) -> Result<(), PickleError> {
        self.stack.clear();
        self.marks.clear();
        self.memo.clear();
        self.pairs.clear();
        self.lists.clear();

        let all = self.run(message);
        if let Ok(all) = all {
            for element in self.items(all).unwrap_or_default() {
                each(self.sample(message, *element));
            }
        }

        if message.len() > KEEP_BYTES {
            *self = Self::default();
        }
        all.map(drop)
    }

    fn run(&mut self, message: &[u8]) -> Result<Value, PickleError> {
        let mut input = Input { message, at: 0 };
        loop {
            let code = input.byte()?;
            if code == b'.' {
                let all = self.pop()?;
                return self.items(all).map(|_| all).ok_or(PickleError::NoList);
            }
            self.step(code, &mut input)?;
        }
    }

    /// Does one operation.
    fn step(&mut self, code: u8, input: &mut Input<'_>) -> Result<(), PickleError> {
        let value = match code {
            // PROTO, FRAME: nothing to do.
            0x80 => {
                return input.byte().and_then(|version| {
                    if version <= PROTOCOL_MAX { Ok(()) } else { Err(PickleError::Foreign(code)) }
                });
            }
            0x95 => return input.take::<8>().map(drop),
            // MARK, APPEND, APPENDS.
            b'(' => {
                self.marks.push(self.stack.len());
                return Ok(());
            }
            b'a' => {
                let item = self.pop()?;
                return self.append(&[item]);
            }
            b'e' => {
                let items = self.pop_marked()?;
                return self.append(&items);
            }
            // PUT, BINPUT, LONG_BINPUT, MEMOIZE.
            b'p' | b'q' | b'r' | 0x94 => return self.remember(code, input),
            // GET, BINGET, LONG_BINGET.
            b'g' | b'h' | b'j' => {
                let place = input.place(code)?;
                *self.memo.get(place).ok_or(PickleError::Broken)?
            }
            // EMPTY_LIST, EMPTY_TUPLE, LIST, TUPLE, TUPLE1, TUPLE2, TUPLE3.
            b']' | b')' => self.sequence(Vec::new())?,
            b'l' => {
                let items = self.pop_marked()?;
                self.list(items)?
            }
            b't' => {
                let items = self.pop_marked()?;
                self.sequence(items)?
            }
            0x85..=0x87 => {
                let from = self.stack.len().checked_sub(usize::from(code.wrapping_sub(0x84)));
                let items = self.stack.split_off(from.ok_or(PickleError::Broken)?);
                self.sequence(items)?
            }
            _ => input.scalar(code)?,
        };

        self.stack.push(value);
        Ok(())
    }

    fn remember(&mut self, code: u8, input: &mut Input<'_>) -> Result<(), PickleError> {
        let value = *self.stack.last().ok_or(PickleError::Broken)?;
        let place = if code == 0x94 { self.memo.len() } else { input.place(code)? };
        // Every memo entry needs its own operation, so a message has more bytes than entries.
        if place > input.message.len() {
            return Err(PickleError::Broken);
        }

        if place >= self.memo.len() {
            self.memo.resize(place.saturating_add(1), Value::Other);
        }
        self.memo[place] = value;
        Ok(())
    }

    fn pop(&mut self) -> Result<Value, PickleError> {
        let is_marked = self.marks.last().is_some_and(|mark| *mark >= self.stack.len());
        if is_marked { None } else { self.stack.pop() }.ok_or(PickleError::Broken)
    }

    fn pop_marked(&mut self) -> Result<Vec<Value>, PickleError> {
        let mark = self.marks.pop().filter(|mark| *mark <= self.stack.len());
        Ok(self.stack.split_off(mark.ok_or(PickleError::Broken)?))
    }

    fn append(&mut self, items: &[Value]) -> Result<(), PickleError> {
        let Some(Value::List(list)) = self.stack.last() else { return Err(PickleError::Broken) };
        self.lists[*list as usize].extend_from_slice(items);
        Ok(())
    }

    fn sequence(&mut self, items: Vec<Value>) -> Result<Value, PickleError> {
        let Ok(pair) = <[Value; 2]>::try_from(items.as_slice()) else { return self.list(items) };
        self.pairs.push(pair);
        place_of(&self.pairs).map(Value::Pair)
    }

    fn list(&mut self, items: Vec<Value>) -> Result<Value, PickleError> {
        self.lists.push(items);
        place_of(&self.lists).map(Value::List)
    }

    /// The elements of a tuple or a list.
    fn items(&self, value: Value) -> Option<&[Value]> {
        match value {
            Value::Pair(pair) => self.pairs.get(pair as usize).map(<[_; 2]>::as_slice),
            Value::List(list) => self.lists.get(list as usize).map(Vec::as_slice),
            Value::Other | Value::Number(_) | Value::Text(..) => None,
        }
    }

    fn sample<'a>(&self, message: &'a [u8], element: Value) -> Option<Pickled<'a>> {
        let &[Value::Text(start, len), point] = self.items(element)? else { return None };
        let &[seconds, value] = self.items(point)? else { return None };
        let text = |start: u32, len: u32| message.get(start as usize..)?.get(..len as usize);
        let number = |value| match value {
            Value::Number(number) => Some(number),
            Value::Text(start, len) => number::parse(text(start, len)?),
            _ => None,
        };
        Some(Pickled { path: text(start, len)?, seconds: number(seconds)?, value: number(value)? })
    }
}

/// The index of the last element.
fn place_of<T>(all: &[T]) -> Result<u32, PickleError> {
    let last = all.len().checked_sub(1).and_then(|last| u32::try_from(last).ok());
    last.ok_or(PickleError::Broken)
}

/// The bytes of a message that follow an operation.
struct Input<'a> {
    message: &'a [u8],
    at: usize,
}

impl<'a> Input<'a> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], PickleError> {
        let rest = self.message.get(self.at..).unwrap_or_default();
        let taken = rest.first_chunk::<N>().ok_or(PickleError::Short)?;
        self.at = self.at.saturating_add(N);
        Ok(*taken)
    }

    fn byte(&mut self) -> Result<u8, PickleError> {
        self.take::<1>().map(|[byte]| byte)
    }

    fn bytes(&mut self, len: u64) -> Result<(usize, &'a [u8]), PickleError> {
        let start = self.at;
        let end = usize::try_from(len).ok().and_then(|len| start.checked_add(len));
        let end = end.ok_or(PickleError::Short)?;
        let bytes = self.message.get(start..end).ok_or(PickleError::Short)?;
        self.at = end;
        Ok((start, bytes))
    }

    /// The rest of a line, as protocol 0 writes what follows an operation.
    fn line(&mut self) -> Result<(usize, &'a [u8]), PickleError> {
        let rest = self.message.get(self.at..).unwrap_or_default();
        let len = memchr::memchr(b'\n', rest).ok_or(PickleError::Short)?;
        let line = self.bytes(len as u64)?;
        self.at = self.at.saturating_add(1);
        Ok(line)
    }

    /// Reads a memo index.
    fn place(&mut self, code: u8) -> Result<usize, PickleError> {
        let place = match code {
            b'q' | b'h' => u32::from(self.byte()?),
            b'r' | b'j' => u32::from_le_bytes(self.take()?),
            _ => {
                let text = std::str::from_utf8(self.line()?.1).map_err(|_| PickleError::Broken)?;
                text.parse().map_err(|_| PickleError::Broken)?
            }
        };
        Ok(place as usize)
    }

    fn text(&mut self, len: u64) -> Result<Value, PickleError> {
        self.bytes(len).map(|(start, bytes)| text_at(start, bytes))
    }

    /// A number, a text, or nothing.
    fn scalar(&mut self, code: u8) -> Result<Value, PickleError> {
        Ok(match code {
            // NONE, NEWTRUE, NEWFALSE.
            b'N' => Value::Other,
            0x88 => Value::Number(1.0),
            0x89 => Value::Number(0.0),
            // BININT, BININT1, BININT2, BINFLOAT.
            b'J' => Value::Number(f64::from(i32::from_le_bytes(self.take()?))),
            b'K' => Value::Number(f64::from(self.byte()?)),
            b'M' => Value::Number(f64::from(u16::from_le_bytes(self.take()?))),
            b'G' => Value::Number(f64::from_be_bytes(self.take()?)),
            // INT, LONG, FLOAT.
            b'I' | b'L' | b'F' => {
                let (_, line) = self.line()?;
                let line = line.strip_suffix(b"L").unwrap_or(line);
                Value::Number(number::parse(line).ok_or(PickleError::Broken)?)
            }
            // LONG1, LONG4.
            0x8a => {
                let len = self.byte()?;
                integer(self.bytes(u64::from(len))?.1)
            }
            0x8b => {
                let len = u32::from_le_bytes(self.take()?);
                integer(self.bytes(u64::from(len))?.1)
            }
            // SHORT_BINSTRING, SHORT_BINUNICODE, SHORT_BINBYTES; then those with longer lengths.
            b'U' | 0x8c | b'C' => {
                let len = self.byte()?;
                self.text(u64::from(len))?
            }
            b'T' | b'X' | b'B' => {
                let len = u32::from_le_bytes(self.take()?);
                self.text(u64::from(len))?
            }
            0x8d | 0x8e => {
                let len = u64::from_le_bytes(self.take()?);
                self.text(len)?
            }
            // STRING, UNICODE: no path needs what is written with a backslash there.
            b'S' | b'V' => {
                let (start, line) = self.line()?;
                match line {
                    _ if line.contains(&b'\\') => Value::Other,
                    [b'\'', inner @ .., b'\''] | [b'"', inner @ .., b'"'] if code == b'S' => {
                        text_at(start.saturating_add(1), inner)
                    }
                    _ if code == b'V' => text_at(start, line),
                    _ => return Err(PickleError::Broken),
                }
            }
            _ => return Err(PickleError::Foreign(code)),
        })
    }
}

fn text_at(start: usize, bytes: &[u8]) -> Value {
    match (u32::try_from(start), u32::try_from(bytes.len())) {
        (Ok(start), Ok(len)) => Value::Text(start, len),
        _ => Value::Other,
    }
}

/// A little-endian two's complement integer. One of more than 8 bytes is not a timestamp or value.
fn integer(bytes: &[u8]) -> Value {
    let is_negative = bytes.last().is_some_and(|last| *last >= 0x80);
    let mut whole = [if is_negative { 0xff } else { 0 }; 8];
    let Some(low) = whole.get_mut(..bytes.len()) else { return Value::Other };
    low.copy_from_slice(bytes);
    #[expect(clippy::cast_precision_loss, reason = "values are doubles")]
    Value::Number(i64::from_le_bytes(whole) as f64)
}
