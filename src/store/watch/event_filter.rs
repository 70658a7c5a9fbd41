//! A few bits that show whether an event can match an interest.

use crate::store::{Event, Interest, Path};

/// The keys of an event, as two small Bloom filters: a bit may be set by other keys too, but no bit of a key is
/// missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventFilter {
    /// The bits of its key, and of the keys that were removed with it.
    at: u32,
    /// The bits of the directories above its key.
    above: u32,
}

impl EventFilter {
    /// Build the filter of an event.
    pub(crate) fn from_event(event: &Event) -> Self {
        let mut filter = Self::default();
        let mut hash = SEED;
        for name in event.node.path.names() {
            // That of a directory above; the first time it is the root.
            filter.above |= bits(hash);
            hash = below(hash, name);
        }
        filter.at = bits(hash);
        for removed in &event.removed {
            filter.at |= bits(hash_of(removed));
        }
        filter
    }

    /// The bits that an interest requires.
    pub(crate) fn wanted(interest: &Interest) -> u32 {
        bits(hash_of(&interest.path))
    }

    /// Whether an event with this filter can match an interest that requires these bits.
    pub(crate) fn may_match(self, wanted: u32, recursive: bool) -> bool {
        self.at & wanted == wanted || (recursive && self.above & wanted == wanted)
    }
}

/// The hash of the root.
const SEED: u64 = 0xcbf2_9ce4_8422_2325;

/// The hash of the key with this name in the directory with this hash: FNV-1a, but of eight bytes at a time.
fn below(directory: u64, name: &str) -> u64 {
    let step = |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x0000_0100_0000_01b3);
    let (words, rest) = name.as_bytes().as_chunks();
    let whole = words.iter().map(|word| u64::from_le_bytes(*word));
    let rest = rest
        .iter()
        .fold(1, |word, byte| word << 8 | u64::from(*byte));
    step(whole.fold(directory, step), rest)
}

fn hash_of(path: &Path) -> u64 {
    path.names().fold(SEED, below)
}

/// Two of the 32 bits.
fn bits(hash: u64) -> u32 {
    let mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    1 << (mixed >> 59) | 1 << ((mixed >> 54) & 31)
}
