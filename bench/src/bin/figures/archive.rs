//! The cost of an archive in a bucket.

pub(crate) mod backups;
mod bucket;
pub(crate) mod long_room;
pub(crate) mod ownership;
pub(crate) mod traffic;
