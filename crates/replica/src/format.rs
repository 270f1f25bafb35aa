//! In which form values are stored and sent: postcard, compact bytes without names, in one of several
//! formats.
//!
//! Every file and every link says its format, and each one that was ever released is read and written.
//! [`Since`] marks what came later; a value that says more than a format can is not written in it. When
//! the log may say more is rule R38 of docs/internals/replication.md.

use std::cell::Cell;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

/// A format of all that is stored and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Format(pub u32);

impl Format {
    /// The one before there were several.
    pub const FIRST: Self = Self(1);
    /// The one that this version adds to. Once a version that writes it is released (`tests/data` has
    /// what it wrote), the next addition needs the next number.
    pub const NEWEST: Self = Self(5);

    /// All that this version knows, the newest first.
    pub fn known() -> impl Iterator<Item = Self> {
        (Self::FIRST.0..=Self::NEWEST.0).rev().map(Self)
    }

    /// Adds the bytes of a value to `bytes`.
    ///
    /// # Errors
    /// The value says what this format cannot.
    pub fn write<T: Serialize>(self, value: &T, bytes: Vec<u8>) -> postcard::Result<Vec<u8>> {
        self.within(|| postcard::to_extend(value, bytes))
    }

    /// The value that the bytes begin with, and what comes after it.
    ///
    /// # Errors
    /// They say nothing that is known in this format.
    pub fn read<'a, T: Deserialize<'a>>(self, bytes: &'a [u8]) -> postcard::Result<(T, &'a [u8])> {
        self.within(|| postcard::take_from_bytes(bytes))
    }

    /// The format of new files for a log in this format. Format 2 has two layouts on disk, so it is only read.
    #[must_use]
    pub const fn for_files(self) -> Self {
        if self.0 == 2 { Self(3) } else { self }
    }

    /// Reads all values of one checksummed frame of a file.
    ///
    /// Some builds stored registrations in the layout of format 3 under the number 2, and release 4d150c8
    /// reads those files. That layout is tried if the frame as a whole does not fit format 2.
    ///
    /// # Errors
    /// The bytes are not a sequence of such values.
    pub fn read_all<'a, T: Deserialize<'a>>(self, frame: &'a [u8]) -> postcard::Result<Vec<T>> {
        let read = || {
            let (mut values, mut rest) = (Vec::new(), frame);
            while !rest.is_empty() {
                let (value, after) = self.read(rest)?;
                values.push(value);
                rest = after;
            }
            Ok(values)
        };
        let mut values = read();
        if values.is_err() && self == Self(2) {
            IS_EXTENDED.set(true);
            values = read();
            IS_EXTENDED.set(false);
        }
        values
    }

    fn within<T>(self, work: impl FnOnce() -> T) -> T {
        let before = CURRENT.replace(self);
        let done = work();
        CURRENT.set(before);
        done
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

thread_local! {
    /// The format that is being written or read: serde hands nothing down to the fields of a value.
    static CURRENT: Cell<Format> = const { Cell::new(Format::NEWEST) };
    /// Whether [`Format::read_all`] is trying the second layout of format 2.
    static IS_EXTENDED: Cell<bool> = const { Cell::new(false) };
}

/// Reads the part of a value in which the two layouts of format 2 differ.
pub(crate) fn read_extended<T>(read: impl FnOnce() -> T) -> T {
    if IS_EXTENDED.get() { Format(3).within(read) } else { read() }
}

/// A field that came with format `N`: `#[serde(with = "Since::<N>")]`. What is older has its default.
pub struct Since<const N: u32>;

impl<const N: u32> Since<N> {
    /// For serde.
    ///
    /// # Errors
    /// It says something, and the format is an older one.
    pub fn serialize<T, S>(value: &T, to: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize + Default + PartialEq,
        S: Serializer,
    {
        match CURRENT.get() {
            Format(current) if current >= N => value.serialize(to),
            _ if *value == T::default() => to.serialize_unit(),
            older => Err(unsaid(older)),
        }
    }

    /// For serde.
    ///
    /// # Errors
    /// Those of the value.
    pub fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
    where
        T: Deserialize<'de> + Default,
        D: Deserializer<'de>,
    {
        if CURRENT.get() >= Format(N) { T::deserialize(from) } else { Ok(T::default()) }
    }
}

/// A field that may be missing since format `N`, and was always there before:
/// `#[serde(with = "OptionalSince::<N>")]`.
pub struct OptionalSince<const N: u32>;

impl<const N: u32> OptionalSince<N> {
    /// For serde.
    ///
    /// # Errors
    /// It is missing, and the format is an older one.
    pub fn serialize<T, S>(value: &Option<T>, to: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize,
        S: Serializer,
    {
        match (CURRENT.get(), value) {
            (Format(current), _) if current >= N => value.serialize(to),
            (_, Some(value)) => value.serialize(to),
            (older, None) => Err(unsaid(older)),
        }
    }

    /// For serde.
    ///
    /// # Errors
    /// Those of the value.
    pub fn deserialize<'de, T, D>(from: D) -> Result<Option<T>, D::Error>
    where
        T: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        if CURRENT.get() >= Format(N) {
            Option::deserialize(from)
        } else {
            T::deserialize(from).map(Some)
        }
    }
}

/// The content of a variant that exists from format `N` on: `#[serde(with = "OnlySince::<N>")]`.
pub(crate) struct OnlySince<const N: u32>;

impl<const N: u32> OnlySince<N> {
    pub(crate) fn serialize<T: Serialize, S: Serializer>(
        value: &T,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match CURRENT.get() {
            Format(current) if current >= N => value.serialize(to),
            older => Err(unsaid(older)),
        }
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<T, D::Error> {
        match CURRENT.get() {
            Format(current) if current >= N => T::deserialize(from),
            _ => Err(serde::de::Error::custom("unknown variant")),
        }
    }
}

/// The size of `value` in the newest format, in bytes.
pub(crate) fn encoded_bytes(value: &impl Serialize) -> usize {
    let size = || postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default());
    Format::NEWEST.within(size).expect("the newest format encodes every value")
}

fn unsaid<E: ser::Error>(format: Format) -> E {
    E::custom(format_args!("the value cannot be encoded in format {format}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As it was, and as it became.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old(u8, u16, u8);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        first: u8,
        #[serde(with = "Since::<2>")]
        added: Option<u32>,
        #[serde(with = "OptionalSince::<2>")]
        freed: Option<u16>,
        last: u8,
    }

    #[test]
    fn a_field_can_come_and_another_go() {
        let write = |format: Format, value: &New| format.write(value, Vec::new());
        let old = Format::FIRST.write(&Old(1, 300, 3), Vec::new()).unwrap();
        let mut value = New { first: 1, added: None, freed: Some(300), last: 3 };
        assert_eq!(Format::FIRST.read(&old), Ok((New { ..value }, &[][..])));
        assert_eq!(write(Format::FIRST, &value).unwrap(), old);
        for (added, freed) in [(None, Some(300)), (Some(7), Some(300)), (None, None)] {
            (value.added, value.freed) = (added, freed);
            let bytes = write(Format(2), &value).unwrap();
            assert_eq!(Format(2).read(&bytes), Ok((New { ..value }, &[][..])));
            let sayable = added.is_none() && freed.is_some();
            assert_eq!(write(Format::FIRST, &value).is_ok(), sayable, "{value:?}");
        }
    }
}
