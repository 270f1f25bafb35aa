//! The cost of an archive in a bucket.

mod bucket;
pub(crate) mod long_room;
pub(crate) mod ownership;
pub(crate) mod traffic;
