//! What is said to etcd and what it answers: of its published interface (version 3) the fields that are needed here.

use bytes::Bytes;
use prost::Message;

/// A request: where it goes, and what answers it.
pub(crate) trait Ask: Message + Clone + 'static {
    const PATH: &'static str;
    /// Whether answers come for as long as the request lasts.
    const GOES_ON: bool = false;
    type Answer: Message + Default + 'static;

    /// How far the log was when this was answered, where all members say the same. Of leases and watches each says how
    /// far it is itself.
    fn newest(_: &Self::Answer) -> Option<i64> {
        None
    }
}

/// Messages with their fields: name, type, and what they are in etcd's interface.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident { $($(#[$note:meta])* $field:ident: $type:ty = $kind:tt,)* })*) => {
        $($(#[$doc])*
        #[derive(Clone, PartialEq, Message)]
        pub(crate) struct $name {
            $($(#[$note])* #[prost $kind] pub(crate) $field: $type,)*
        })*
    };
}

/// Where requests go, and what answers them.
macro_rules! asks {
    ($($request:ty => $path:literal => $answer:ty $(, $header:ident)?;)*) => {
        $(impl Ask for $request {
            const PATH: &'static str = concat!("/etcdserverpb.", $path);
            type Answer = $answer;
            $(fn newest(answer: &$answer) -> Option<i64> {
                answer.$header.as_ref().map(|header| header.revision)
            })?
        })*
    };
}

asks! {
    Range => "KV/Range" => Found, header;
    Txn => "KV/Txn" => Outcome, header;
    Compact => "KV/Compact" => ();
    Grant => "Lease/LeaseGrant" => Lease;
    KeepAlive => "Lease/LeaseKeepAlive" => Lease;
    Revoke => "Lease/LeaseRevoke" => ();
    Authenticate => "Auth/Authenticate" => Token;
}

impl Ask for Watch {
    const PATH: &'static str = "/etcdserverpb.Watch/Watch";
    const GOES_ON: bool = true;
    type Answer = Changes;
}

messages! {
    /// Asks for a key, or for all up to another one. Never `serializable`, so that the answer has all that was written before.
    Range {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        end: Vec<u8> = (bytes = "vec", tag = "2"),
        /// As it was then; 0 for now.
        at: i64 = (int64, tag = "4"),
        keys_only: bool = (bool, tag = "8"),
    }
    Found {
        header: Option<Header> = (message, optional, tag = "1"),
        pairs: Vec<Pair> = (message, repeated, tag = "2"),
    }
    /// A key and its value.
    Pair {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        created_at: i64 = (int64, tag = "2"),
        changed_at: i64 = (int64, tag = "3"),
        value: Bytes = (bytes = "bytes", tag = "5"),
    }

    Put {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        value: Bytes = (bytes = "bytes", tag = "2"),
        lease: i64 = (int64, tag = "3"),
    }
    Delete {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        end: Vec<u8> = (bytes = "vec", tag = "2"),
    }
    /// A transaction: runs `steps` if all conditions hold, and `otherwise` if not.
    Txn {
        conditions: Vec<Compare> = (message, repeated, tag = "1"),
        steps: Vec<Step> = (message, repeated, tag = "2"),
        otherwise: Vec<Step> = (message, repeated, tag = "3"),
    }
    Compare {
        /// 0: equal; 1: greater.
        operator: i32 = (int32, tag = "1"),
        /// 2: the revision of the last change, which is 0 for a missing key; 3: the value.
        target: i32 = (int32, tag = "2"),
        key: Vec<u8> = (bytes = "vec", tag = "3"),
        revision: Option<i64> = (int64, optional, tag = "6"),
        value: Option<Vec<u8>> = (bytes = "vec", optional, tag = "7"),
    }
    /// Exactly one field is set.
    Step {
        range: Option<Range> = (message, optional, tag = "1"),
        put: Option<Put> = (message, optional, tag = "2"),
        delete: Option<Delete> = (message, optional, tag = "3"),
    }
    Outcome {
        header: Option<Header> = (message, optional, tag = "1"),
        /// Whether the conditions held.
        is_done: bool = (bool, tag = "2"),
        results: Vec<StepResult> = (message, repeated, tag = "3"),
    }
    StepResult {
        found: Option<Found> = (message, optional, tag = "1"),
    }
    Header {
        revision: i64 = (int64, tag = "3"),
    }
    /// Lets the history go before a position.
    Compact {
        revision: i64 = (int64, tag = "1"),
    }

    /// Asks for what changes.
    Watch {
        create: Option<Create> = (message, optional, tag = "1"),
    }
    Create {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        end: Vec<u8> = (bytes = "vec", tag = "2"),
        /// The first position, 1 or more.
        from: i64 = (int64, tag = "3"),
        /// Whether changes that are large together may come in several messages. Else a thousand of them come in one.
        in_parts: bool = (bool, tag = "8"),
    }
    Changes {
        is_refused: bool = (bool, tag = "4"),
        /// Where the history begins, if it was asked for earlier ones.
        trimmed_to: i64 = (int64, tag = "5"),
        why: String = (string, tag = "6"),
        /// Whether the next message may continue the last revision of this one.
        is_partial: bool = (bool, tag = "7"),
        changes: Vec<Change> = (message, repeated, tag = "11"),
    }
    Change {
        /// 0: it was put; 1: it was deleted.
        kind: i32 = (int32, tag = "1"),
        pair: Option<Pair> = (message, optional, tag = "2"),
    }

    Grant {
        seconds: i64 = (int64, tag = "1"),
    }
    KeepAlive {
        id: i64 = (int64, tag = "1"),
    }
    Revoke {
        id: i64 = (int64, tag = "1"),
    }
    Lease {
        id: i64 = (int64, tag = "2"),
        /// How long it lasts from now on; 0 where there is no such lease.
        seconds: i64 = (int64, tag = "3"),
    }

    Authenticate {
        user: String = (string, tag = "1"),
        password: String = (string, tag = "2"),
    }
    Token {
        token: String = (string, tag = "2"),
    }
}

impl Range {
    pub(crate) const fn one(key: Vec<u8>) -> Self {
        Self { key, end: Vec::new(), at: 0, keys_only: false }
    }

    /// All keys that begin with this text, which ends with a slash.
    pub(crate) fn below(folder: &str) -> Self {
        let before = folder.strip_suffix('/').expect("folders end with a slash");
        // What comes after a slash in ASCII.
        Self { key: folder.into(), end: format!("{before}0").into(), at: 0, keys_only: false }
    }

    pub(crate) fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }
}

impl Put {
    pub(crate) fn new(key: Vec<u8>, value: impl Into<Bytes>) -> Self {
        Self { key, value: value.into(), lease: 0 }
    }
}

impl Txn {
    /// A transaction with one step and no conditions.
    pub(crate) fn of(step: Step) -> Self {
        Self { steps: vec![step], ..Self::default() }
    }

    /// Puts a key that is not there yet.
    pub(crate) fn create(put: Put) -> Self {
        Self { conditions: vec![Compare::absent(put.key.clone())], ..Self::of(Step::write(put)) }
    }
}

impl Compare {
    pub(crate) const fn changed_at(key: Vec<u8>, revision: i64) -> Self {
        Self { operator: 0, target: 2, key, revision: Some(revision), value: None }
    }

    pub(crate) const fn absent(key: Vec<u8>) -> Self {
        Self::changed_at(key, 0)
    }

    /// The key was last changed at this revision or later.
    pub(crate) fn since(key: Vec<u8>, revision: i64) -> Self {
        Self { operator: 1, ..Self::changed_at(key, revision - 1) }
    }

    pub(crate) const fn holds(key: Vec<u8>, value: Vec<u8>) -> Self {
        Self { operator: 0, target: 3, key, revision: None, value: Some(value) }
    }
}

impl Step {
    pub(crate) fn read(range: Range) -> Self {
        Self { range: Some(range), ..Self::default() }
    }

    pub(crate) fn write(put: Put) -> Self {
        Self { put: Some(put), ..Self::default() }
    }

    pub(crate) fn remove(Range { key, end, .. }: Range) -> Self {
        Self { delete: Some(Delete { key, end }), ..Self::default() }
    }
}

impl Outcome {
    pub(crate) fn revision(&self) -> i64 {
        self.header.as_ref().map_or(0, |header| header.revision)
    }

    /// The result of the first step, if that was a read.
    pub(crate) fn pairs(&self) -> &[Pair] {
        let found = self.results.first().and_then(|result| result.found.as_ref());
        found.map_or(&[], |found| &found.pairs)
    }
}

/// Revisions are not negative.
pub(crate) fn position(revision: i64) -> u64 {
    revision.try_into().unwrap_or_default()
}

/// No log is that long.
pub(crate) fn revision(position: u64) -> i64 {
    position.try_into().unwrap_or(i64::MAX)
}
