//! The binary encoding of messages between nodes.
//!
//! Integers are varints, signed ones with the sign in the lowest bit; floats are their bits, little
//! endian. A text or a list is prefixed with its length. A struct is its fields, in the order of
//! its [`record!`] line. An enum is a number, which its [`numbers!`] line states. This crate's
//! types are in `types`; other crates implement [`Wire`] next to their own.
//!
//! Always holds: decoding never allocates more than its limit, whatever the input.

use crate::labels::{read_varint, write_varint};
use crate::slices::{self, Pace};
use std::sync::Arc;
use std::time::Duration;

mod types;

pub use crate::{numbers, record};
pub use types::{read_layout, read_side, write_layout};

/// Why a message from another node cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("malformed message from another node: {0}")]
    Malformed(&'static str),
    #[error("message from another node takes more memory than allowed")]
    TooLarge,
}

/// Decodes a message.
#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    /// Bytes that may still be allocated.
    memory: usize,
}

impl<'a> Reader<'a> {
    /// A message that may take at most `memory_max` bytes once it is read.
    #[must_use]
    pub const fn new(message: &'a [u8], memory_max: usize) -> Self {
        Self { rest: message, memory: memory_max }
    }

    /// Whether all has been read.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next `len` bytes.
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(WireError::Malformed("cut"))?;
        self.rest = rest;
        Ok(taken)
    }

    fn integer(&mut self) -> Result<u64, WireError> {
        read_varint(&mut self.rest).map_err(|_| WireError::Malformed("integer"))
    }

    /// The next length-prefixed slice, without copying.
    pub fn bytes(&mut self) -> Result<&'a [u8], WireError> {
        let len = usize::read(self)?;
        self.take(len)
    }

    /// Reads a nested message that [`write_inner`] wrote. Bytes that `read` leaves are from a newer
    /// version.
    pub fn inner<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let outer = self.enter()?;
        let read = read(self);
        self.rest = outer;
        read
    }

    /// Like [`Self::inner`], for a message that is read in [`slices`].
    pub async fn inner_in_slices<T>(
        &mut self,
        read: impl AsyncFnOnce(&mut Self) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let outer = self.enter()?;
        let read = read(self).await;
        self.rest = outer;
        read
    }

    /// Restricts the reader to a nested message, and returns what follows that.
    fn enter(&mut self) -> Result<&'a [u8], WireError> {
        let len = self.take(8)?.try_into().expect("eight bytes were taken");
        let len = usize::try_from(u64::from_le_bytes(len));
        let inner = self.take(len.map_err(|_| WireError::Malformed("length"))?)?;
        Ok(std::mem::replace(&mut self.rest, inner))
    }

    /// Reads a list in [`slices`].
    pub async fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let len = self.len(size_of::<T>())?;
        let mut all = Vec::with_capacity(len);
        let mut pace = Pace::default();
        for _ in 0..len {
            let memory = self.memory;
            all.push(read(self)?);
            pace.count_series((memory - self.memory) / size_of::<f64>()).await;
        }
        Ok(all)
    }

    /// Reads a value from `bytes` instead of the message, within the message's memory limit.
    ///
    /// # Errors
    /// Those of [`Wire::read`].
    pub fn detached<T: Wire>(&mut self, bytes: &[u8]) -> Result<T, WireError> {
        let mut from = Reader::new(bytes, self.memory);
        let value = T::read(&mut from);
        self.memory = from.memory;
        value
    }

    /// The length of a list whose elements take `element_bytes` each, once they are read.
    ///
    /// # Errors
    /// The list fits neither the message nor the memory limit.
    pub fn len(&mut self, element_bytes: usize) -> Result<usize, WireError> {
        let len = usize::read(self)?;
        // Every element is written with a byte or more.
        if len > self.rest.len() {
            return Err(WireError::Malformed("length"));
        }
        self.reserve(len.saturating_mul(element_bytes))?;
        Ok(len)
    }

    /// Counts memory that is about to be taken.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), WireError> {
        self.memory = self.memory.checked_sub(bytes).ok_or(WireError::TooLarge)?;
        Ok(())
    }
}

/// Writes a nested message with a length prefix, so that it can gain fields.
pub fn write_inner(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    slices::complete(write_inner_in_slices(out, async |out| write(out)));
}

/// Writes a list in [`slices`], with the bytes of a `Vec`.
pub async fn write_list<T>(items: &[T], out: &mut Vec<u8>, write: impl Fn(&T, &mut Vec<u8>)) {
    items.len().write(out);
    slices::write_each(out, items, |out, item| write(item, out)).await;
}

/// Like [`write_inner`], for a message that is written in [`slices`].
pub async fn write_inner_in_slices(out: &mut Vec<u8>, write: impl AsyncFnOnce(&mut Vec<u8>)) {
    let begin = out.len() + 8;
    out.extend_from_slice(&[0; 8]);
    write(out).await;
    let len = (out.len() - begin) as u64;
    out[begin - 8..begin].copy_from_slice(&len.to_le_bytes());
}

/// A type that can be part of a message.
pub trait Wire: Sized {
    /// Appends the encoding, which is at least one byte.
    fn write(&self, out: &mut Vec<u8>);

    /// Reads what [`Self::write`] wrote.
    fn read(from: &mut Reader<'_>) -> Result<Self, WireError>;
}

/// Implements [`Wire`] for a struct as its fields, in this order.
#[macro_export]
macro_rules! record {
    ($type:ty { $($field:ident),+ $(,)? } $(not sent: $($local:ident),+)?) => {
        impl $crate::wire::Wire for $type {
            fn write(&self, out: &mut Vec<u8>) {
                // A new field does not compile until it is listed.
                let Self { $($field,)+ $($($local: _),+)? } = self;
                $($crate::wire::Wire::write($field, out);)+
            }

            fn read(
                from: &mut $crate::wire::Reader<'_>,
            ) -> Result<Self, $crate::wire::WireError> {
                Ok(Self {
                    $($field: $crate::wire::Wire::read(from)?,)+
                    $($($local: Default::default()),+)?
                })
            }
        }
    };
}

/// Implements [`Wire`] for an enum as numbers. A number is never changed or reused.
#[macro_export]
macro_rules! numbers {
    ($type:ty { $($variant:ident = $number:literal),+ $(,)? }) => {
        impl $crate::wire::Wire for $type {
            fn write(&self, out: &mut Vec<u8>) {
                out.push(match self { $(Self::$variant => $number),+ });
            }

            fn read(
                from: &mut $crate::wire::Reader<'_>,
            ) -> Result<Self, $crate::wire::WireError> {
                Ok(match <u8 as $crate::wire::Wire>::read(from)? {
                    $($number => Self::$variant,)+
                    _ => return Err($crate::wire::WireError::Malformed(stringify!($type))),
                })
            }
        }
    };
}

impl Wire for u8 {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        from.take(1).map(|byte| byte[0])
    }
}

impl Wire for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        match u8::read(from)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(WireError::Malformed("neither true nor false")),
        }
    }
}

impl Wire for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        write_varint(out, *self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        from.integer()
    }
}

impl Wire for i64 {
    fn write(&self, out: &mut Vec<u8>) {
        write_varint(out, (self << 1 ^ self >> 63).cast_unsigned());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        from.integer().map(|n| (n >> 1).cast_signed() ^ -(n & 1).cast_signed())
    }
}

/// Implements [`Wire`] for integers that are encoded as a wider type.
macro_rules! narrow {
    ($($type:ty as $wide:ty),+) => {$(
        impl Wire for $type {
            fn write(&self, out: &mut Vec<u8>) {
                <$wide>::try_from(*self).expect("it is wider").write(out);
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
                Self::try_from(<$wide>::read(from)?).map_err(|_| WireError::Malformed("range"))
            }
        }
    )+};
}

narrow!(u32 as u64, usize as u64, i8 as i64, i32 as i64);

impl Wire for f64 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_bits().to_le_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let bits = from.take(8)?.try_into().expect("eight bytes were taken");
        Ok(Self::from_bits(u64::from_le_bytes(bits)))
    }
}

impl Wire for String {
    fn write(&self, out: &mut Vec<u8>) {
        self.len().write(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let len = from.len(1)?;
        let text = std::str::from_utf8(from.take(len)?);
        text.map(str::to_owned).map_err(|_| WireError::Malformed("text"))
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.len().write(out);
        self.iter().for_each(|element| element.write(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let len = from.len(size_of::<T>())?;
        let mut all = Self::with_capacity(len);
        for _ in 0..len {
            all.push(T::read(from)?);
        }
        Ok(all)
    }
}

impl<T: Wire> Wire for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        self.iter().for_each(|inner| inner.write(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        bool::read(from)?.then(|| T::read(from)).transpose()
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok((A::read(from)?, B::read(from)?))
    }
}

impl<T: Wire, E: Wire> Wire for Result<T, E> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_ok().write(out);
        match self {
            Ok(value) => value.write(out),
            Err(error) => error.write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(if bool::read(from)? { Ok(T::read(from)?) } else { Err(E::read(from)?) })
    }
}

/// Implements [`Wire`] for smart pointers, as their target.
macro_rules! held {
    ($($holder:ident),+) => {$(
        impl<T: Wire> Wire for $holder<T> {
            fn write(&self, out: &mut Vec<u8>) {
                T::write(self, out);
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
                from.reserve(size_of::<T>())?;
                T::read(from).map(Self::new)
            }
        }
    )+};
}

held!(Arc, Box);

impl Wire for Duration {
    fn write(&self, out: &mut Vec<u8>) {
        (self.as_secs(), self.subsec_nanos()).write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let (s, ns) = Wire::read(from)?;
        if ns < 1_000_000_000 { Ok(Self::new(s, ns)) } else { Err(WireError::Malformed("time")) }
    }
}
