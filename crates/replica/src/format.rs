//! The versioned encoding of stored and transmitted values. It uses postcard, a compact binary
//! encoding without field names.
//!
//! Every file and peer connection declares its format, and every released format remains readable.
//! [`Since`] marks fields added later; encoding fails if a value uses a feature that the format
//! lacks. R38 of docs/internals/replication.md specifies when the log may advance to a newer
//! format.

use std::cell::Cell;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

/// The version number of the encoding used on disk and between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Format(pub u32);

impl Format {
    /// The original format, from before formats were numbered.
    pub const FIRST: Self = Self(1);
    /// The oldest format that a peer connection may use, and the oldest in which the replicated log
    /// accepts requests.
    ///
    /// A server replays a log in an older format with the behavior of the release that wrote it.
    /// The log must then switch to this format before any request is served (rules R38a and G19 in
    /// `docs/internals`).
    pub const OLDEST_SERVED: Self = Self(9);
    /// The newest encoding format. It may be extended until a release writes it (`tests/data` has
    /// samples of released formats). After that, any addition needs a new format number.
    pub const NEWEST: Self = Self(10);

    /// All formats that this version supports, newest first.
    pub fn known() -> impl Iterator<Item = Self> {
        (Self::FIRST.0..=Self::NEWEST.0).rev().map(Self)
    }

    /// Appends the encoding of `value` to `bytes`.
    ///
    /// # Errors
    /// The value cannot be represented in this format.
    pub fn write<T: Serialize>(self, value: &T, bytes: Vec<u8>) -> postcard::Result<Vec<u8>> {
        self.within(|| postcard::to_extend(value, bytes))
    }

    /// Passes the encoding of `value` to `sink` in small parts, so that it is never in memory as a
    /// whole.
    ///
    /// # Errors
    /// The value cannot be represented in this format.
    pub fn stream<T: Serialize>(self, value: &T, sink: impl FnMut(&[u8])) -> postcard::Result<()> {
        self.within(|| postcard::serialize_with_flavor(value, Sink(sink)))
    }

    /// Decodes a value from the start of `bytes`, and returns it with the remaining bytes.
    ///
    /// # Errors
    /// The bytes are not a valid value in this format.
    pub fn read<'a, T: Deserialize<'a>>(self, bytes: &'a [u8]) -> postcard::Result<(T, &'a [u8])> {
        self.within(|| postcard::take_from_bytes(bytes))
    }

    /// The format in which new files are written while the replicated log is in this format.
    ///
    /// That is the same format, except that 3 replaces 2: existing files of format 2 have two
    /// different layouts, so format 2 is read but never written.
    #[must_use]
    pub const fn for_files(self) -> Self {
        if self.0 == 2 { Self(3) } else { self }
    }

    /// Decodes all values in one checksummed frame of a file.
    ///
    /// Some builds stored registrations in the layout of format 3 but labeled the file as format 2,
    /// and release 4d150c8 reads those files. If a frame does not decode as format 2, that layout
    /// is therefore tried too.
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

struct Sink<F>(F);

impl<F: FnMut(&[u8])> postcard::ser_flavors::Flavor for Sink<F> {
    type Output = ();

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        (self.0)(bytes);
        Ok(())
    }

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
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
    /// The format version in use by the current encoding or decoding call. It is thread-local
    /// because serde cannot pass context to a value's fields.
    static CURRENT: Cell<Format> = const { Cell::new(Format::NEWEST) };
    /// Whether [`Format::read_all`] has failed to decode a frame of format 2, and is retrying with
    /// the registrations in the layout of format 3. Some builds wrote such frames.
    static IS_EXTENDED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `read`, the decoder of a field that some builds stored in the layout of format 3 in files
/// labeled as format 2. While `Format::read_all` retries a frame with that layout, `read` runs in
/// format 3. Otherwise it runs in the current format.
pub(crate) fn read_extended<T>(read: impl FnOnce() -> T) -> T {
    if IS_EXTENDED.get() { Format(3).within(read) } else { read() }
}

/// Marks a field added in format `N`: `#[serde(with = "Since::<N>")]`. In older formats it has its
/// default value.
pub struct Since<const N: u32>;

impl<const N: u32> Since<N> {
    /// Serializes the field, or omits it in a format before `N`.
    ///
    /// # Errors
    /// The format is older than `N` and the value is not the default.
    pub fn serialize<T, S>(value: &T, to: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize + Default + PartialEq,
        S: Serializer,
    {
        match CURRENT.get() {
            Format(current) if current >= N => value.serialize(to),
            _ if *value == T::default() => to.serialize_unit(),
            older => Err(unencodable(older)),
        }
    }

    /// Deserializes the field, or returns its default in a format before `N`.
    ///
    /// # Errors
    /// The value fails to deserialize.
    pub fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
    where
        T: Deserialize<'de> + Default,
        D: Deserializer<'de>,
    {
        if CURRENT.get() >= Format(N) { T::deserialize(from) } else { Ok(T::default()) }
    }
}

/// Marks a field that is optional from format `N` and required in older formats:
/// `#[serde(with = "OptionalSince::<N>")]`.
pub struct OptionalSince<const N: u32>;

impl<const N: u32> OptionalSince<N> {
    /// Serializes the field as an `Option`, or as a bare value in a format before `N`.
    ///
    /// # Errors
    /// The format is older than `N` and the value is `None`.
    pub fn serialize<T, S>(value: &Option<T>, to: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize,
        S: Serializer,
    {
        match (CURRENT.get(), value) {
            (Format(current), _) if current >= N => value.serialize(to),
            (_, Some(value)) => value.serialize(to),
            (older, None) => Err(unencodable(older)),
        }
    }

    /// Deserializes the field as an `Option`, or as a bare value in a format before `N`.
    ///
    /// # Errors
    /// The value fails to deserialize.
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

/// Marks the content of an enum variant that was added in format `N`:
/// `#[serde(with = "OnlySince::<N>")]`.
pub(crate) struct OnlySince<const N: u32>;

impl<const N: u32> OnlySince<N> {
    pub(crate) fn serialize<T: Serialize, S: Serializer>(
        value: &T,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match CURRENT.get() {
            Format(current) if current >= N => value.serialize(to),
            older => Err(unencodable(older)),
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

fn unencodable<E: ser::Error>(format: Format) -> E {
    E::custom(format_args!("the value cannot be encoded in format {format}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test struct `New` as format 1 lays it out, without the later fields.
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
    fn newer_format_can_add_a_field_and_make_another_optional() {
        let write = |format: Format, value: &New| format.write(value, Vec::new());
        let old = Format::FIRST.write(&Old(1, 300, 3), Vec::new()).unwrap();
        let mut value = New { first: 1, added: None, freed: Some(300), last: 3 };
        assert_eq!(Format::FIRST.read(&old), Ok((New { ..value }, &[][..])));
        assert_eq!(write(Format::FIRST, &value).unwrap(), old);
        for (added, freed) in [(None, Some(300)), (Some(7), Some(300)), (None, None)] {
            (value.added, value.freed) = (added, freed);
            let bytes = write(Format(2), &value).unwrap();
            assert_eq!(Format(2).read(&bytes), Ok((New { ..value }, &[][..])));
            let encodable = added.is_none() && freed.is_some();
            assert_eq!(write(Format::FIRST, &value).is_ok(), encodable, "{value:?}");
        }
    }
}
