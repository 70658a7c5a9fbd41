//! Numbers that one thread writes and all may read.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A number. Nothing depends on the order of two of them.
#[derive(Debug, Default)]
pub struct Number(AtomicU64);

impl Number {
    /// Add to it.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Replace it.
    pub fn set(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    /// Read it.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How many bits of a slot of [`Longest`] hold the duration, in microseconds: enough for twelve days.
const DURATION_BITS: u32 = 40;

/// The longest duration of this minute and the one before. One thread writes it.
#[derive(Debug, Default)]
pub struct Longest {
    /// For even and for odd minutes: the number of the minute, then the duration.
    slots: [AtomicU64; 2],
}

impl Longest {
    /// Add a duration that ended at the time `now`; times count from the start of the process.
    pub fn add(&self, duration: Duration, now: Duration) {
        let minute = now.as_secs() / 60;
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let value = minute << DURATION_BITS | micros.min((1 << DURATION_BITS) - 1);
        let slot = &self.slots[usize::from(minute % 2 == 1)];
        // The minute is in the high bits, so newer samples compare higher.
        if value > slot.load(Ordering::Relaxed) {
            slot.store(value, Ordering::Relaxed);
        }
    }

    /// The longest one at the time `now`.
    pub fn get(&self, now: Duration) -> Duration {
        let minute = now.as_secs() / 60;
        let recent = self.slots.iter().filter_map(|slot| {
            let value = slot.load(Ordering::Relaxed);
            let is_recent = (value >> DURATION_BITS) + 1 >= minute;
            is_recent.then_some(value & ((1 << DURATION_BITS) - 1))
        });
        Duration::from_micros(recent.max().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_duration_is_forgotten_after_a_minute() {
        let longest = Longest::default();
        let (second, ms) = (Duration::from_secs(1), Duration::from_millis(1));
        longest.add(5 * ms, second);
        longest.add(3 * ms, 2 * second);
        assert_eq!(longest.get(3 * second), 5 * ms);
        longest.add(ms, 61 * second);
        assert_eq!(longest.get(119 * second), 5 * ms);
        assert_eq!(longest.get(120 * second), ms);
        longest.add(2 * ms, 121 * second);
        assert_eq!(longest.get(122 * second), 2 * ms);
        assert_eq!(longest.get(600 * second), Duration::ZERO);
    }
}
