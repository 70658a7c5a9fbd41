//! The link on which a member sends its messages, and the detection of a second process with that member's key. Unlike a
//! restart or a move, a copy runs at the same time as the original.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::transport::handshake::refusal::Place;

/// A link that was silent for this time may belong to a host that lost power; peers send a ping every second.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);

/// The relation of a caller with a member's key to the process that has the current link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum Caller {
    /// The same process, or its successor: it may replace the link.
    Successor,
    /// Not known yet: the link may have been lost a moment ago.
    Unclear,
    /// Another one, which runs at the same time with a copy of the data directory.
    Copy,
}

/// The current link of a member for messages.
pub(in crate::transport) struct ActiveLink {
    pub(in crate::transport) number: u64,
    /// The location of the member.
    pub(in crate::transport) place: Place,
    /// Notified when a newer link replaces this one.
    pub(in crate::transport) replaced: Arc<Notify>,
    /// When the last frame arrived.
    heard: Instant,
    /// When a caller at another place was first refused.
    refused: Option<Instant>,
}

impl ActiveLink {
    /// Creates a link that was opened at `now`.
    pub(in crate::transport) fn new(number: u64, place: Place, now: Instant) -> Self {
        Self {
            number,
            place,
            replaced: Arc::new(Notify::new()),
            heard: now,
            refused: None,
        }
    }

    /// Records that a frame arrived.
    pub(in crate::transport) fn record_frame(&mut self, now: Instant) {
        self.heard = now;
    }

    /// Decides who the caller at `place` is. A frame on the link after the first refusal proves that there are two.
    pub(in crate::transport) fn identify(&mut self, place: &Place, now: Instant) -> Caller {
        if self.place == *place || now.saturating_duration_since(self.heard) >= SILENCE_MAX {
            return Caller::Successor;
        }
        let refused = *self.refused.get_or_insert(now);
        if self.heard > refused {
            Caller::Copy
        } else {
            Caller::Unclear
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn place(host: u8) -> Place {
        Place {
            peer_url: format!("http://10.0.0.{host}:7001"),
            source: IpAddr::from([10, 0, 0, host]),
        }
    }

    #[test]
    fn two_processes_are_told_from_one_that_moved() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut link = ActiveLink::new(1, place(1), start);
        assert_eq!(link.identify(&place(1), at(10)), Caller::Successor);
        assert_eq!(link.identify(&place(2), at(20)), Caller::Unclear);
        assert_eq!(link.identify(&place(2), at(900)), Caller::Unclear);
        link.record_frame(at(1_000));
        assert_eq!(link.identify(&place(2), at(1_010)), Caller::Copy);
        // The same addresses in the options, on another host.
        let cloned = Place {
            source: IpAddr::from([10, 0, 0, 9]),
            ..place(1)
        };
        assert_eq!(link.identify(&cloned, at(1_020)), Caller::Copy);
        // A host that lost power does not close its links.
        assert_eq!(link.identify(&place(2), at(3_600)), Caller::Successor);
    }
}
