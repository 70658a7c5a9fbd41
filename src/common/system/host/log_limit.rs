//! Limits on repeated log lines: a fault of another host repeats with each attempt.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Remembers the last line, so that it is logged again only after another one.
#[derive(Default)]
pub struct RepeatFilter(Option<String>);

impl RepeatFilter {
    /// Whether `line` differs from the last one; it is the last one from now on.
    pub fn is_new(&mut self, line: &str) -> bool {
        let is_new = self.0.as_deref() != Some(line);
        if is_new {
            self.0 = Some(line.to_owned());
        }
        is_new
    }

    /// Forget the last line. Returns whether there was one.
    pub fn clear(&mut self) -> bool {
        self.0.take().is_some()
    }
}

/// The shortest time between two lines of one [`RateLimit`].
const LINE_PERIOD: Duration = Duration::from_secs(5);

/// Allows one line per `LINE_PERIOD`, and counts the suppressed ones.
#[derive(Default)]
pub struct RateLimit(Mutex<(Option<Instant>, u64)>);

impl RateLimit {
    /// A limit that allows the first line.
    pub const fn new() -> Self {
        Self(Mutex::new((None, 0)))
    }

    /// Ask for a line at the time `now`. If it is allowed, returns the number of lines that were suppressed
    /// since the last one.
    pub fn allow(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (last, suppressed) = *state;
        match last {
            Some(last) if now.saturating_duration_since(last) < LINE_PERIOD => {
                state.1 = suppressed + 1;
                None
            }
            Some(_) | None => {
                *state = (Some(now), 0);
                Some(suppressed)
            }
        }
    }
}

/// The shortest time between two lines about one key.
const KEY_PERIOD: Duration = Duration::from_secs(60);

/// Maximum number of tracked keys; lines about others are suppressed while all of them are recent.
const KEYS_MAX: usize = 256;

/// Allows one line per key and minute, and counts the suppressed ones. A key is the [`network`] of a host, for example.
pub struct LogLimit<K>(Mutex<BTreeMap<K, (Instant, u64)>>);

impl<K: Ord> LogLimit<K> {
    /// A limit that allows the first line about each key.
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Ask for a line about `key` at the time `now`. If it is allowed, returns the number of lines about it that were
    /// suppressed since the last one.
    pub fn allow(&self, key: K, now: Instant) -> Option<u64> {
        let mut keys = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = |last: Instant| now.saturating_duration_since(last) < KEY_PERIOD;
        if let Some((last, suppressed)) = keys.get_mut(&key)
            && is_recent(*last)
        {
            *suppressed += 1;
            return None;
        }
        if keys.len() >= KEYS_MAX {
            keys.retain(|_, (last, _)| is_recent(*last));
        }
        if keys.len() >= KEYS_MAX {
            return None;
        }
        let before = keys.insert(key, (now, 0));
        Some(before.map_or(0, |(_, suppressed)| suppressed))
    }
}

impl<K: Ord> Default for LogLimit<K> {
    fn default() -> Self {
        Self::new()
    }
}

/// The address by which a host is counted: that of its network (/64) for IPv6, whose hosts choose theirs freely.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let network = address.to_bits() >> 64 << 64;
            IpAddr::V6(Ipv6Addr::from_bits(network))
        }
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_new_until_it_repeats() {
        let mut filter = RepeatFilter::default();
        assert!(!filter.clear());
        assert!(filter.is_new("refused"));
        assert!(!filter.is_new("refused"));
        assert!(filter.is_new("timed out"));
        assert!(filter.clear());
        assert!(filter.is_new("timed out"));
    }

    #[test]
    fn one_line_per_key_and_minute() {
        let (limit, start) = (LogLimit::new(), Instant::now());
        assert_eq!(limit.allow(1, start), Some(0));
        assert_eq!(limit.allow(1, start + KEY_PERIOD / 2), None);
        assert_eq!(limit.allow(2, start + KEY_PERIOD / 2), Some(0));
        assert_eq!(limit.allow(1, start + KEY_PERIOD), Some(1));
        for key in 0..1000 {
            limit.allow(key, start + KEY_PERIOD);
        }
        assert!(limit.0.lock().expect("no panic").len() <= KEYS_MAX);
    }

    #[test]
    fn the_hosts_of_an_ipv6_network_count_as_one() {
        let network = |text: &str| super::network(text.parse().expect("an address")).to_string();
        assert_eq!(network("2001:db8::1:2:3:4"), "2001:db8::");
        assert_eq!(network("::ffff:10.0.0.1"), "10.0.0.1");
    }

    #[test]
    fn one_line_per_period() {
        let limit = RateLimit::default();
        let start = Instant::now();
        assert_eq!(limit.allow(start), Some(0));
        assert_eq!(limit.allow(start + Duration::from_secs(1)), None);
        assert_eq!(limit.allow(start + Duration::from_secs(2)), None);
        assert_eq!(limit.allow(start + Duration::from_secs(6)), Some(2));
        assert_eq!(limit.allow(start + Duration::from_secs(12)), Some(0));
    }
}
