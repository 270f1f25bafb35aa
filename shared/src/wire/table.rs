//! The macros that derive encoding, decoding, constructors and schemas from the declarations of
//! wire types.

/// Defines a struct whose fields are read and written as JSON members of the same name. `None` is
/// omitted, or written as `null` if the field's type is followed by `| null`.
macro_rules! fields {
    (
        $(#[doc = $about:tt])*
        $(#[derive($($also:ident),+)])?
        $(#[non_exhaustive $($open:tt)?])?
        pub struct $name:ident {
            $($(#[doc = $what:tt])* pub $field:ident: $type:ty $(| $null:ident)?,)*
        }
    ) => {
        $(#[doc = $about])*
        #[derive(Clone, PartialEq, Eq)]
        $(#[derive($($also),+)])?
        $(#[non_exhaustive $($open)?])?
        pub struct $name {
            $($(#[doc = $what])* pub $field: $type,)*
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), &masked!($field, self.$field)))*
                    .finish()
            }
        }

        impl $name {
            /// The JSON names of the struct's fields.
            pub const FIELDS: &[&str] = &[$(stringify!($field)),*];

            /// Reads the struct's fields from a JSON object, ignoring unknown members.
            ///
            /// # Errors
            /// [`Fault`](crate::json::Fault) names the missing or invalid field.
            #[allow(unused_variables, reason = "some have no fields")]
            pub fn from_members(object: &$crate::json::Object<'_>) -> Result<Self, $crate::json::Fault> {
                Ok(Self { $($field: $crate::json::Field::find(object, stringify!($field))?,)* })
            }

            /// Writes the struct's fields as members of a JSON object.
            #[allow(unused_variables, reason = "some have no fields")]
            pub fn add_members(&self, object: &mut $crate::json::Members<'_>) {
                $(
                    $crate::json::Field::put(&self.$field, object, stringify!($field));
                    $(if self.$field.is_none() {
                        object.begin(stringify!($field)).push_str(stringify!($null));
                    })?
                )*
            }
        }

        with_schema! { impl $name {
            /// Adds the struct's fields to the schema of an object.
            #[allow(dead_code, reason = "some objects are only decoded by clients")]
            pub(crate) fn describe_fields(object: &mut $crate::schema::Fields<'_>) {
                object.about(concat!($($about),*));
                $(
                    <$type as $crate::schema::Member>::describe(
                        object, stringify!($field), concat!($($what),*),
                    );
                    $(object.or(stringify!($field), stringify!($null));)?
                )*
            }
        } }
    };
}

/// What `Debug` prints for a field: its value, unless that is a secret.
macro_rules! masked {
    (token, $value:expr) => {
        $value.as_ref().map(|_| "<secret>")
    };
    ($field:ident, $value:expr) => {
        $value
    };
}

/// Compiles the wrapped Rust item only if the `schema` feature (JSON Schema generation) is enabled.
macro_rules! with_schema {
    ($item:item) => {
        #[cfg(feature = "schema")]
        $item
    };
}

/// Defines structs that are encoded as JSON objects: payloads and their parts. A
/// `#[non_exhaustive]` struct gets setters. It also gets a `new` constructor, unless the macro
/// input starts with `without_new`.
macro_rules! objects {
    (without_new $($(#[$($about:tt)*])* pub struct $name:ident { $($fields:tt)* })*) => {$(
        fields! { $(#[$($about)*])* pub struct $name { $($fields)* } }
        if_extensible! { $(#[$($about)*])* => setters! { $name $($fields)* } }

        impl $crate::json::Json for $name {
            fn read(text: &str) -> Result<Self, $crate::json::Fault> {
                Self::from_members(&$crate::json::Object::read(text)?)
            }

            fn write(&self, out: &mut String) {
                let mut object = $crate::json::Members::new(out);
                self.add_members(&mut object);
                object.end();
            }
        }

        with_schema! { impl $crate::schema::Schema for $name {
            fn schema(known: &mut $crate::schema::Known) -> serde_json::Value {
                known.refer(stringify!($name), |known| known.object(&[Self::describe_fields]))
            }
        } }

        by_serde!($name);
    )*};
    ($($(#[$($about:tt)*])* pub struct $name:ident { $($fields:tt)* })*) => {
        objects! { without_new $($(#[$($about)*])* pub struct $name { $($fields)* })* }
        $(if_extensible! { $(#[$($about)*])* => constructor! { $name [] [] $($fields)* } })*
    };
}

/// Takes a struct's attributes, then `=>` and some Rust items. Emits the items only if the last of
/// the attributes is `#[non_exhaustive]`.
macro_rules! if_extensible {
    (#[non_exhaustive] => $($items:tt)*) => { $($items)* };
    (#[$($other:tt)*] $($rest:tt)*) => { if_extensible! { $($rest)* } };
    (=> $($items:tt)*) => {};
}

/// Generates `new`, whose parameters are the fields that are not an `Option`, in declaration order.
macro_rules! constructor {
    ($name:ident [$($required:tt)*] [$($optional:tt)*]
        $(#[$what:meta])* pub $field:ident: Option<$type:ty> $(| null)?, $($rest:tt)*
    ) => {
        constructor! { $name [$($required)*] [$($optional)* $field] $($rest)* }
    };
    ($name:ident [$($required:tt)*] [$($optional:tt)*]
        $(#[$what:meta])* pub $field:ident: $type:ty, $($rest:tt)*
    ) => {
        constructor! { $name [$($required)* $field: $type,] [$($optional)*] $($rest)* }
    };
    ($name:ident [$($field:ident: $type:ty,)*] [$($optional:ident)*]) => {
        impl $name {
            /// Creates a value from the required fields, with all optional fields set to `None`.
            #[must_use]
            #[allow(clippy::too_many_arguments, clippy::new_without_default, reason = "generated")]
            pub const fn new($($field: $type),*) -> Self {
                Self { $($field,)* $($optional: None,)* }
            }
        }
    };
}

/// Generates a setter for each field, with the field's name.
macro_rules! setters {
    ($name:ident $($(#[$what:meta])* pub $field:ident: $type:ty $(| null)?,)*) => {
        impl $name {$(
            #[doc = concat!("Sets `", stringify!($field), "`.")]
            #[must_use]
            #[allow(clippy::should_implement_trait, reason = "the name is that of the field")]
            pub fn $field(mut self, value: impl Into<$type>) -> Self {
                self.$field = value.into();
                self
            }
        )*}
    };
}

/// Defines an enum that is encoded as a JSON string. Unknown strings, which a newer server may
/// send, are read as the variant after `else`, if there is one.
macro_rules! words {
    (
        $(#[doc = $about:tt])*
        #[non_exhaustive]
        pub enum $name:ident { $($(#[$what:meta])* $variant:ident = $word:expr,)* }
        $(else $other:ident)?
    ) => {
        words! {
            @define [$(#[doc = $about])* #[non_exhaustive]] [$($about)*] [&[Self] = &[$(Self::$variant),*]]
            $name { $($(#[$what])* $variant = $word,)* } $($other)?
        }
    };
    (
        $(#[doc = $about:tt])*
        pub enum $name:ident { $($(#[$what:meta])* $variant:ident = $word:expr,)* }
        $(else $other:ident)?
    ) => {
        words! {
            @define [$(#[doc = $about])*] [$($about)*] [[Self; [$($word),*].len()] = [$(Self::$variant),*]]
            $name { $($(#[$what])* $variant = $word,)* } $($other)?
        }
    };
    (
        @define [$($attributes:tt)*] [$($about:tt)*] [$all_type:ty = $all:expr]
        $name:ident { $($(#[$what:meta])* $variant:ident = $word:expr,)* } $($other:ident)?
    ) => {
        $($attributes)*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[$what])* $variant,)* }

        impl $name {
            /// All values, in the order of their declaration.
            pub const ALL: $all_type = $all;

            /// The value's name in JSON.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }

            /// Parses a value from its name in JSON.
            #[must_use]
            pub fn from_word(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.as_str() == word) $(.or(Some(Self::$other)))?
            }
        }

        impl $crate::json::Json for $name {
            fn read(text: &str) -> Result<Self, $crate::json::Fault> {
                Self::from_word(&String::read(text)?)
                    .ok_or_else(|| $crate::json::Fault::new("has an unknown value"))
            }

            fn write(&self, out: &mut String) {
                $crate::json::quote(self.as_str(), out);
            }
        }

        with_schema! { impl $crate::schema::Schema for $name {
            fn schema(known: &mut $crate::schema::Known) -> serde_json::Value {
                known.refer(stringify!($name), |_| {
                    let words = serde_json::json!({ "type": "string", "enum": [$($word),*] });
                    $crate::schema::described(words, concat!($($about),*))
                })
            }
        } }
    };
}

/// Implements serde's traits through this crate's JSON codec, so that applications can use the
/// types with `serde_json`.
macro_rules! by_serde {
    ($($name:ident),*) => {$(
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                $crate::json::serialize(self, to)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $crate::json::deserialize(from)
            }
        }
    )*};
}

/// Generates `RequestKind` and `Request` from each request's type, payload and response type.
macro_rules! request_types {
    ($($(#[doc = $what:tt])* $kind:ident $(($payload:ty))? => $reply:expr,)*) => {
        words! {
            /// The type of a client's request.
            #[non_exhaustive]
            pub enum RequestKind { $($(#[doc = $what])* $kind = stringify!($kind),)* }
        }

        impl RequestKind {
            /// The message type of a successful response.
            #[must_use]
            pub const fn reply(self) -> &'static str {
                match self { $(Self::$kind => $reply,)* }
            }
        }

        /// A request with its payload.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Request { $($(#[doc = $what])* $kind $(($payload))?,)* }

        /// Serializes the payload, without the envelope.
        impl serde::Serialize for Request {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                $($(if let Self::$kind(payload) = self {
                    return $crate::json::serialize::<$payload, S>(payload, to);
                })?)*
                $crate::json::serialize(&$crate::wire::Empty {}, to)
            }
        }

        impl Request {
            /// The type of this request.
            #[must_use]
            pub const fn kind(&self) -> RequestKind {
                match self { $(Self::$kind { .. } => RequestKind::$kind,)* }
            }

            /// Parses the payload of a request of type `kind`, without validating it.
            pub(crate) fn read_unchecked(kind: RequestKind, payload: &str) -> Result<Self, $crate::json::Fault> {
                let object = $crate::json::Object::read(payload)?;
                #[cfg(feature = "server")]
                $crate::wire::decode::refuse_widening_null(kind, &object)?;
                Ok(match kind {
                    $(RequestKind::$kind => Self::$kind $((<$payload>::from_members(&object)?))?,)*
                })
            }

            /// Appends the request's payload as JSON.
            pub(crate) fn write(&self, out: &mut String) {
                $($(if let Self::$kind(payload) = self {
                    return <$payload as $crate::json::Json>::write(payload, out);
                })?)*
                out.push_str("{}");
            }
        }
    };
}

/// Declares the protocol's requests from a table. A row has the request type, its payload and its
/// response type, and then optionally:
///
/// - `write Variant(Payload)`: the request changes replicated state, and this is its `WriteReply`.
/// - `ordered by after`: the envelope may name an earlier write that must have a result first.
macro_rules! requests {
    ($(
        $(#[doc = $what:tt])* $kind:ident $(($payload:ty))? => $reply:ident
        $(, write $variant:ident($result:ty))? $(, ordered by $after:ident)?;
    )*) => {
        request_types! { $($(#[doc = $what])* $kind $(($payload))? => tag::$reply,)* }

        impl RequestKind {
            /// Whether the request's payload contains lists of objects. If such a request is
            /// invalid, the error's `field` is the whole path to the invalid value. For other
            /// requests, it is just a field name.
            pub(crate) const fn has_items(self) -> bool {
                matches!(self, Self::Commit | Self::GetRooms)
            }

            /// Whether the request changes replicated state, so that its result is stored for
            /// retries.
            #[must_use]
            pub const fn is_write(self) -> bool {
                match self { $(Self::$kind => !concat!($(stringify!($variant))?).is_empty(),)* }
            }

            /// Whether the request may carry `after`, the id of an earlier write that must apply
            /// first. This keeps writes in order across retries.
            #[must_use]
            pub const fn is_ordered(self) -> bool {
                match self { $(Self::$kind => !concat!($(stringify!($after))?).is_empty(),)* }
            }
        }

        impl Request {
            /// Parses and validates a request's payload.
            ///
            /// # Errors
            /// `invalid_argument` or `too_large`, with the invalid field.
            pub fn read(kind: RequestKind, payload: &str) -> Result<Self, Error> {
                let to_error = if kind.has_items() { Error::with_path } else { Error::from };
                Self::read_unchecked(kind, payload).map_err(to_error)?.checked()
            }

            /// Encodes the request with its envelope.
            #[must_use]
            pub fn encode(&self, origin: Option<&str>, id: $crate::id::RequestId) -> String {
                $crate::envelope::envelope(self.kind().as_str(), origin, Some(id), |out| self.write(out))
            }

            /// The schemas of all requests.
            #[cfg(feature = "schema")]
            pub(crate) fn schemas(known: &mut $crate::schema::Known) -> Vec<$crate::schema::Message> {
                vec![$(known.message(
                    $crate::schema::Sort::Request { reply: tag::$reply, is_ordered: RequestKind::$kind.is_ordered() },
                    stringify!($kind),
                    concat!($($what),*),
                    &[$(<$payload>::describe_fields)?],
                ),)*]
            }
        }

        /// The response to a successful write.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum WriteReply {$($(
            #[doc = concat!("The response to `", stringify!($kind), "`.")]
            $variant($result),
        )?)*}

        impl WriteReply {
            /// The message type of this response.
            #[must_use]
            pub const fn tag(&self) -> &'static str {
                match self { $($(Self::$variant(_) => tag::$reply,)?)* }
            }

            /// Appends the payload as JSON.
            pub fn write(&self, out: &mut String) {
                match self { $($(Self::$variant(payload) => $crate::json::Json::write(payload, out),)?)* }
            }
        }
    };
}

/// Defines the constants for the protocol's optional features.
macro_rules! features {
    ($($(#[doc = $what:tt])* $name:ident = $word:literal,)*) => {
        /// The values of `Welcome.features`.
        pub mod feature {
            $($(#[doc = $what])* pub const $name: &str = $word;)*

            /// Every feature of this version.
            pub const ALL: &[&str] = &[$($name),*];
        }
    };
}

/// Declares the server's messages from a table: responses, which repeat their request's id, and
/// pushes, which have no id. A row has the message type and the structs, joined by `&`, whose
/// fields together make up its payload.
macro_rules! sent {
    ($($(#[doc = $what:tt])* $tag:ident = $word:literal: $sort:ident($($payload:ident)&+),)*) => {
        /// The `type` values of server messages.
        pub mod tag {
            $($(#[doc = $what])* pub const $tag: &str = $word;)*
        }

        /// The schemas of all server messages.
        #[cfg(feature = "schema")]
        pub(crate) fn sent_schemas(known: &mut $crate::schema::Known) -> Vec<$crate::schema::Message> {
            vec![$(known.message(
                $crate::schema::Sort::$sort,
                $word,
                concat!($($what),*),
                &[$($payload::describe_fields),+],
            ),)*]
        }
    };
}
