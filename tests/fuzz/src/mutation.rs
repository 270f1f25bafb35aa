//! Mutates seed inputs by changing, removing or duplicating bytes, and by splicing two seeds.

/// A deterministic iterator over mutated inputs.
#[derive(Clone, Debug)]
pub struct Mutations {
    seeds: Vec<Vec<u8>>,
    random: u64,
}

impl Mutations {
    /// Creates an iterator over mutations of `seeds`.
    #[must_use]
    pub const fn of(seeds: Vec<Vec<u8>>) -> Self {
        Self { seeds, random: 1 }
    }

    /// A random number below `end`.
    fn below(&mut self, end: usize) -> usize {
        // Generate the next random number with the SplitMix64 algorithm.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end.max(1) as u64) as usize
    }
}

impl Iterator for Mutations {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let at = self.below(self.seeds.len());
        let mut bytes = self.seeds.get(at)?.clone();
        for _ in 0..=self.below(4) {
            let at = self.below(bytes.len());
            let length = self.below(bytes.len() - at).min(64);
            match self.below(5) {
                0 if !bytes.is_empty() => bytes[at] = self.below(256) as u8,
                1 if !bytes.is_empty() => bytes[at] ^= 1 << self.below(8),
                2 => drop(bytes.drain(at..at + length)),
                3 => {
                    let part = bytes[at..at + length].to_vec();
                    bytes.splice(at..at, part);
                }
                _ => {
                    let other = self.below(self.seeds.len());
                    let from = self.below(self.seeds[other].len());
                    bytes.truncate(at);
                    bytes.extend_from_slice(&self.seeds[other][from..]);
                }
            }
        }
        Some(bytes)
    }
}
