//! A Bloom filter of the user names in an archived object. A scan of the archive for one user's
//! data skips each object whose filter lacks that user's name.
//!
//! The filter's size, hash and order of bits are part of the stored format. If one of them changed,
//! existing filters would be misread, and erasing a user's data would skip objects that contain it.

use serde::{Deserialize, Serialize};

/// A Bloom filter of the names in one archived object. It wrongly matches an absent name with a
/// probability of 0.1% if the object has 10 names, and of 5% if it has 30.
///
/// Each object hashes names with its own `salt`. Otherwise a name that wrongly matches one group of
/// users would do so in the objects of every room that has the same users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct NameFilter([u8; BYTES]);

/// The hash of a user name, which is the form in which a [`NameFilter`] adds and looks up names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NameHash(u64);

impl NameFilter {
    /// The filter that matches every name. An object that was archived in an older format has no
    /// filter and gets this one, so that no scan skips it.
    pub(crate) const ANY: Self = Self([u8::MAX; BYTES]);

    pub(crate) fn new(names: impl IntoIterator<Item = NameHash>, salt: u32) -> Self {
        let mut bytes = [0; BYTES];
        for bit in names.into_iter().flat_map(|name| name.bits(salt)) {
            bytes[bit / 8] |= 1 << (bit % 8);
        }
        Self(bytes)
    }

    pub(crate) fn may_contain(&self, name: NameHash, salt: u32) -> bool {
        name.bits(salt).into_iter().all(|bit| self.0[bit / 8] & (1 << (bit % 8)) != 0)
    }
}

impl Default for NameFilter {
    fn default() -> Self {
        Self::ANY
    }
}

impl NameHash {
    /// Hashes a name with FNV-1a. The hash ignores ASCII case and surrounding spaces, so that a
    /// scan still finds such spellings and can point them out to the operator. It ignores no other
    /// case, because Unicode's tables change between versions and the hash is stored.
    pub(crate) fn new(name: impl AsRef<str>) -> Self {
        Self(name.as_ref().trim_ascii().bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte.to_ascii_lowercase())).wrapping_mul(0x0100_0000_01b3)
        }))
    }

    /// The positions of the four filter bits that stand for this name. The name's hash is mixed
    /// with `salt` by the finalizer of `SplitMix64`, and each 16 bits of the result give one
    /// position.
    fn bits(self, salt: u32) -> [usize; 4] {
        let mut hash = self.0 ^ u64::from(salt);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^= hash >> 31;
        [0, 16, 32, 48].map(|shift| usize::from((hash >> shift) as u16) % (8 * BYTES))
    }
}

const BYTES: usize = 24;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;

    #[test]
    fn the_stored_form_is_frozen() {
        let filter =
            NameFilter::new([" Ann ", "id|7", "Jos\u{e9}"].map(NameHash::new), 0x1234_5678);
        let stored =
            [0, 32, 65, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 17, 1, 128, 1, 160, 0, 1, 8, 0, 0, 0];
        assert_eq!(Format(9).write(&filter, Vec::new()).unwrap(), stored);
    }

    #[test]
    fn no_outsider_matches_a_twentieth_of_the_objects_of_twenty_users() {
        let user = |number: u32| NameHash::new(format!("user-{number}"));
        let filters: Vec<_> =
            (0..1000).map(|salt| NameFilter::new((0..20).map(user), salt)).collect();
        for outsider in (20..500).map(user) {
            let matches = filters
                .iter()
                .zip(0..)
                .filter(|(filter, salt)| filter.may_contain(outsider, *salt));
            assert!(matches.count() < 50, "{outsider:?}");
        }
    }
}
