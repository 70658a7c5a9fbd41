//! Per-event Bloom filters, which let a history scan skip most irrelevant events without comparing
//! paths.

use crate::{Event, Interest, Path};

/// Two 32-bit Bloom filters over the paths that an event affects. They can give false positives,
/// but no false negatives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventFilter {
    /// The Bloom filter of the event's key and of any descendants that were removed with it.
    at: u32,
    /// The Bloom filter of the key's ancestor directories, for recursive watches.
    above: u32,
}

impl EventFilter {
    /// Builds the Bloom filters for an event. They cover its key, the key's ancestors, and any
    /// descendants that the event removed.
    pub(crate) fn from_event(event: &Event) -> Self {
        let mut filter = Self::default();
        let mut hash = SEED;
        for name in event.node.path.names() {
            // Add each ancestor directory to the filter, starting with the root.
            filter.above |= bits(hash);
            hash = below(hash, name);
        }
        filter.at = bits(hash);
        for removed in &event.removed {
            filter.at |= bits(hash_of(removed));
        }
        filter
    }

    /// Returns the Bloom filter bits of the watched path, to pass to `may_match`.
    pub(crate) fn wanted(interest: &Interest) -> u32 {
        bits(hash_of(&interest.path))
    }

    /// Returns whether the event may match a watch. `wanted` holds the Bloom filter bits of the
    /// watched path.
    pub(crate) fn may_match(self, wanted: u32, recursive: bool) -> bool {
        self.at & wanted == wanted || (recursive && self.above & wanted == wanted)
    }
}

/// The hash of the root path, from which the hashes of all other paths are derived.
const SEED: u64 = 0xcbf2_9ce4_8422_2325;

/// Derives a child's hash from its name and the hash of its `directory`. Uses FNV-1a, but on eight
/// bytes at a time.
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

/// Maps a path's hash to its two Bloom filter bits, which may coincide.
fn bits(hash: u64) -> u32 {
    let mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    1 << (mixed >> 59) | 1 << ((mixed >> 54) & 31)
}
