//! JSON as messages need it: a text is taken apart without copying, values are put together to one.
//!
//! Of our own for the sake of pages: the browser client would not keep to its size with serde_json
//! (docs/internals/decisions/0018). What is read here is believed to be JSON; a part that nobody looks at is not judged. Servers
//! let serde_json look at what clients send first.

#[cfg(feature = "server")]
mod validated;

use std::borrow::Cow;
use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::value::RawValue;

/// What has a form in JSON.
pub trait Json: Sized {
    /// Reads the text of a value.
    ///
    /// # Errors
    /// [`Fault`] says what is wrong with it.
    fn read(text: &str) -> Result<Self, Fault>;

    /// Appends the text.
    fn write(&self, out: &mut String);

    /// What a field of this type says that is left out. None where it must be there.
    fn left_out() -> Option<Self> {
        None
    }

    /// Whether a field is left out when it is written.
    fn is_left_out(&self) -> bool {
        false
    }
}

/// What can be a field of a message. Most have a member of the same name; some are a group of fields that
/// stand among the others.
pub trait Field: Sized {
    /// Finds it in an object.
    ///
    /// # Errors
    /// [`Fault`] says what is wrong with it, or that it is missing.
    fn find(object: &Object<'_>, name: &str) -> Result<Self, Fault>;

    /// Adds it to an object.
    fn put(&self, object: &mut Members<'_>, name: &str);
}

impl<T: Json> Field for T {
    fn find(object: &Object<'_>, name: &str) -> Result<Self, Fault> {
        let read = match object.text(name) {
            Some(text) => Self::read(text),
            None => Self::left_out().ok_or_else(|| Fault::new("is missing")),
        };
        read.map_err(|fault| fault.within(name))
    }

    fn put(&self, object: &mut Members<'_>, name: &str) {
        if !self.is_left_out() {
            self.write(object.begin(name));
        }
    }
}

/// Why a text is not what was to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault(Box<(String, String)>);

impl Fault {
    /// What is wrong with a value, in words that follow its name.
    #[cold]
    #[inline(never)]
    #[must_use]
    pub fn new(what: &str) -> Self {
        Self(Box::new((String::new(), what.to_owned())))
    }

    /// The same, seen from the object or list around it: `name` is the member, or `[3]`.
    #[cold]
    #[inline(never)]
    #[must_use]
    pub fn within(mut self, name: &str) -> Self {
        let (field, message) = &mut *self.0;
        let separator = match (message.starts_with('['), field.is_empty()) {
            (true, _) => "",
            (false, true) => " ",
            (false, false) => ".",
        };
        *message = [name, separator, message].concat();
        name.clone_into(field);
        self
    }

    /// Whether it is in a member of an object, and not in the whole.
    #[must_use]
    pub fn is_of_a_member(&self) -> bool {
        !self.0.0.is_empty()
    }

    /// The member of the outermost object that is at fault; and what is wrong, from its name on.
    #[must_use]
    pub fn into_parts(self) -> (String, String) {
        *self.0
    }
}

/// An object that is being read: the names of its members and the texts of their values.
#[derive(Debug)]
pub struct Object<'a>(Vec<(Cow<'a, str>, &'a str)>);

impl<'a> Object<'a> {
    /// Takes an object apart.
    ///
    /// # Errors
    /// Where the text is none.
    pub fn read(text: &'a str) -> Result<Self, Fault> {
        let mut members = Vec::new();
        parts(text, [b'{', b'}'], &mut |reader| {
            reader.skip_space();
            let name = string(reader.raw_string()?)?;
            reader.expect(b':')?;
            members.push((name, reader.raw_value()?));
            Some(())
        })
        .ok_or_else(|| Fault::new("is not a JSON object"))?;
        Ok(Self(members))
    }

    /// The names of the members.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| &**name)
    }

    /// The text of a member's value, if there is one; the last of several.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&'a str> {
        self.0.iter().rfind(|(known, _)| known == name).map(|(_, text)| *text)
    }
}

/// The members of an object that is being written.
#[derive(Debug)]
pub struct Members<'a> {
    out: &'a mut String,
    separator: char,
}

impl<'a> Members<'a> {
    /// Begins an object.
    pub fn new(out: &'a mut String) -> Self {
        Self { out, separator: '{' }
    }

    /// Begins a member, whose name needs no escape. Its value is to follow.
    pub fn begin(&mut self, name: &str) -> &mut String {
        self.out.push(std::mem::replace(&mut self.separator, ','));
        self.out.push('"');
        self.out.push_str(name);
        self.out.push_str("\":");
        self.out
    }

    /// Ends the object.
    pub fn end(self) {
        if self.separator == '{' {
            self.out.push('{');
        }
        self.out.push('}');
    }
}

impl Json for String {
    fn read(text: &str) -> Result<Self, Fault> {
        string(text).map(Cow::into_owned).ok_or_else(|| Fault::new("is not a string"))
    }

    fn write(&self, out: &mut String) {
        quote(self, out);
    }
}

impl Json for bool {
    fn read(text: &str) -> Result<Self, Fault> {
        match text {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(Fault::new("is neither true nor false")),
        }
    }

    fn left_out() -> Option<Self> {
        Some(false)
    }

    fn write(&self, out: &mut String) {
        out.push_str(if *self { "true" } else { "false" });
    }
}

impl Json for u64 {
    fn read(text: &str) -> Result<Self, Fault> {
        let digits = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = if digits { text.parse().ok() } else { None };
        number.ok_or_else(|| Fault::new("is not a whole number"))
    }

    fn write(&self, out: &mut String) {
        let (mut digits, mut count, mut rest) = ([0; 20], 0, *self);
        for digit in &mut digits {
            (*digit, count, rest) = (b'0' + (rest % 10) as u8, count + 1, rest / 10);
            if rest == 0 {
                break;
            }
        }
        for digit in digits.iter().take(count).rev() {
            // The mask lets the compiler omit the encoding of non-ASCII characters.
            out.push(char::from(digit & 0x7f));
        }
    }
}

/// Whole numbers of fewer bits.
macro_rules! whole {
    ($($type:ty),*) => {$(
        impl Json for $type {
            fn read(text: &str) -> Result<Self, Fault> {
                u64::read(text)?.try_into().map_err(|_| Fault::new("is too large"))
            }

            fn write(&self, out: &mut String) {
                u64::from(*self).write(out);
            }
        }
    )*};
}

whole!(u16, u32);

impl Json for IpAddr {
    fn read(text: &str) -> Result<Self, Fault> {
        let ip = string(text).and_then(|text| text.parse().ok());
        ip.ok_or_else(|| Fault::new("is not an IPv4 or IPv6 address"))
    }

    fn write(&self, out: &mut String) {
        quote(&self.to_string(), out);
    }
}

/// Left out where there is nothing, or `null`.
impl<T: Json> Json for Option<T> {
    fn read(text: &str) -> Result<Self, Fault> {
        if text == "null" { Ok(None) } else { T::read(text).map(Some) }
    }

    fn write(&self, out: &mut String) {
        match self {
            Some(value) => value.write(out),
            None => out.push_str("null"),
        }
    }

    fn left_out() -> Option<Self> {
        Some(None)
    }

    fn is_left_out(&self) -> bool {
        self.is_none()
    }
}

impl<T: Json> Json for Vec<T> {
    fn read(text: &str) -> Result<Self, Fault> {
        let (mut list, mut fault) = (Self::new(), None);
        let read = parts(text, [b'[', b']'], &mut |reader| {
            match T::read(reader.raw_value()?) {
                Ok(item) => list.push(item),
                Err(why) => {
                    fault = Some(in_list(list.len(), why));
                    return None;
                }
            }
            Some(())
        });
        if read.is_some() {
            return Ok(list);
        }
        Err(fault.unwrap_or_else(|| Fault::new("is not a list")))
    }

    fn write(&self, out: &mut String) {
        out.push('[');
        for (at, item) in self.iter().enumerate() {
            if at > 0 {
                out.push(',');
            }
            item.write(out);
        }
        out.push(']');
    }

    fn left_out() -> Option<Self> {
        Some(Self::new())
    }
}

/// A fault in the item at this place of a list. It is there once and not once for every kind of list.
#[cold]
#[inline(never)]
fn in_list(at: usize, why: Fault) -> Fault {
    let mut place = String::from("[");
    (at as u64).write(&mut place);
    place.push(']');
    why.within(&place)
}

/// Writes a string.
pub fn quote(text: &str, out: &mut String) {
    let special = |byte: u8| matches!(byte, b'"' | b'\\' | ..=0x1f);
    let mut rest = text;
    out.push('"');
    while let Some(at) = rest.bytes().position(special)
        && let (Some(plain), Some(after)) = (rest.get(..at), rest.get(at + 1..))
    {
        out.push_str(plain);
        match rest.as_bytes()[at] {
            b'\n' => out.push_str("\\n"),
            b'\t' => out.push_str("\\t"),
            byte @ ..=0x1f => {
                out.push_str(if byte < 16 { "\\u000" } else { "\\u001" });
                out.extend(char::from_digit(u32::from(byte & 15), 16));
            }
            byte => out.extend(['\\', char::from(byte)]),
        }
        rest = after;
    }
    out.push_str(rest);
    out.push('"');
}

/// The text of a value.
pub fn text(value: &impl Json) -> String {
    let mut text = String::with_capacity(128);
    value.write(&mut text);
    text
}

/// Lets serde write a value, for those who have serde_json: as JSON, and in no other format.
///
/// # Errors
/// Those of the serializer.
pub fn serialize<T: Json, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    RawValue::from_string(text(value)).map_err(ser::Error::custom)?.serialize(to)
}

/// Lets serde read a value, as [`serialize`] writes it.
///
/// # Errors
/// Those of the deserializer, and a [`Fault`] in its words.
pub fn deserialize<'de, T: Json, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    let text = Box::<RawValue>::deserialize(from)?;
    T::read(text.get()).map_err(|fault| de::Error::custom(fault.into_parts().1))
}

/// Takes an object or an array apart: calls `part` at the beginning of each member or item. Nothing if it is
/// neither, or `part` said so.
fn parts<'a>(
    text: &'a str,
    [open, close]: [u8; 2],
    part: &mut dyn FnMut(&mut Reader<'a>) -> Option<()>,
) -> Option<()> {
    let mut reader = Reader { text, at: 0 };
    reader.expect(open)?;
    if !reader.accept(close) {
        loop {
            part(&mut reader)?;
            if !reader.accept(b',') {
                break;
            }
        }
        reader.expect(close)?;
    }
    reader.skip_space();
    (reader.at == text.len()).then_some(())
}

/// The content of a string, given with its quotes.
fn string(text: &str) -> Option<Cow<'_, str>> {
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    if !inner.contains('\\') {
        return Some(Cow::Borrowed(inner));
    }
    let mut content = String::with_capacity(inner.len());
    let mut rest = inner;
    while let Some(at) = rest.find('\\') {
        content.push_str(rest.get(..at)?);
        rest = rest.get(at + 1..)?;
        let escaped = *rest.as_bytes().first()?;
        rest = rest.get(1..)?;
        content.push(match escaped {
            b'"' | b'\\' | b'/' => char::from(escaped),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => escaped_char(&mut rest)?,
            _ => return None,
        });
    }
    content.push_str(rest);
    Some(Cow::Owned(content))
}

/// What comes after `\u`, both halves of a surrogate pair included.
fn escaped_char(rest: &mut &str) -> Option<char> {
    let first = hex(rest)?;
    let code = if (0xd800..0xdc00).contains(&first) {
        *rest = rest.strip_prefix("\\u")?;
        let second = hex(rest)?;
        let low = second.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
        0x1_0000 + ((first - 0xd800) << 10) + low
    } else {
        first
    };
    char::from_u32(code)
}

fn hex(rest: &mut &str) -> Option<u32> {
    let digits = rest.get(..4)?;
    *rest = rest.get(4..)?;
    digits.chars().try_fold(0, |code, digit| Some(code * 16 + digit.to_digit(16)?))
}

/// Where the string ends that begins at this quote: behind the next one that is no part of it. Most of a long message
/// is strings, and `find` takes many bytes at once.
pub(crate) fn end_of_string(text: &str, start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += text.get(at..)?.find('"')?;
        let before = text.as_bytes().get(..at)?.iter().rev();
        let escapes = before.take_while(|byte| **byte == b'\\').count();
        at += 1;
        if escapes.is_multiple_of(2) {
            return Some(at);
        }
    }
}

/// A place in a text.
struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn accept(&mut self, byte: u8) -> bool {
        self.skip_space();
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    fn expect(&mut self, byte: u8) -> Option<()> {
        self.accept(byte).then_some(())
    }

    /// A string with its quotes.
    fn raw_string(&mut self) -> Option<&'a str> {
        let start = self.at;
        if self.peek()? != b'"' {
            return None;
        }
        self.at = end_of_string(self.text, start)?;
        self.text.get(start..self.at)
    }

    /// Any value. Nesting is counted, not followed: depth costs no stack.
    fn raw_value(&mut self) -> Option<&'a str> {
        self.skip_space();
        let start = self.at;
        let mut depth = 0_usize;
        loop {
            match self.peek()? {
                b'"' => {
                    self.raw_string()?;
                }
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                }
                b'}' | b']' => {
                    depth = depth.checked_sub(1)?;
                    self.at += 1;
                }
                b',' | b':' | b' ' | b'\t' | b'\n' | b'\r' if depth > 0 => {
                    self.at += 1;
                    continue;
                }
                _ => self.skip_scalar()?,
            }
            if depth == 0 {
                return self.text.get(start..self.at);
            }
        }
    }

    /// A number or a literal.
    fn skip_scalar(&mut self) -> Option<()> {
        let start = self.at;
        let part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        while self.peek().is_some_and(part) {
            self.at += 1;
        }
        (self.at > start).then_some(())
    }
}

#[cfg(test)]
mod tests;
