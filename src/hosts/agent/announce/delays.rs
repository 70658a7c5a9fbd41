//! Chooses the fixed waits that follow a write or a removal of the announced key. This module does no I/O.
//!
//! The stop delay stands in for what no follower confirms. A site's announcer skips it where the
//! cluster's response shows that it protects no request.

use std::time::Duration;

use oxetcd_base::access::site_layout::parse_instance_key;
use oxetcd_fleet::report::Audience;
use oxetcd_template::site::to_backend;

use super::keyspace::Entry;

/// The stop delay of every generated announcer. A longer one comes from an operator's drop-in.
const GENERATED_STOP_DELAY: Duration = Duration::from_secs(3);

/// The wait after the followers have confirmed, because a reload command may return before the
/// backends are switched.
const RELOAD_MARGIN: Duration = Duration::from_secs(1);

/// The wait after a site's balancers have dropped an instance. It lets a request of 2 s finish.
const IN_FLIGHT_MARGIN: Duration = Duration::from_millis(2100);

/// The announcer's change to a service's key: a write (`Return`) or a removal (`Withdrawal`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    Return,
    Withdrawal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnnouncerKind {
    HandWritten,
    /// The announcer of a site's service that may get requests.
    Backend,
    /// The same with an operator's stop delay, which may be meant for a balancer that confirms nothing.
    DelayedBackend,
    /// The announcer of a site's service that has no `port`, and no stop delay of its own.
    Portless,
    /// An announcer with `--ignore-drain`, which waits for nobody.
    Fact,
}

/// Two waits that run at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Delays {
    pub(super) after_change: Duration,
    pub(super) after_confirmation: Duration,
}

impl AnnouncerKind {
    pub(super) fn of(entry: Entry<'_>, has_generated_check: bool, has_default_delay: bool) -> Self {
        // A hand-written announcer may also have a key of a site's form.
        let (Some((_, _, host)), true) = (parse_instance_key(entry.key), has_generated_check)
        else {
            return Self::HandWritten;
        };

        let has_port = to_backend(host, entry.value).is_some();
        if !has_port && entry.stop_delay <= GENERATED_STOP_DELAY {
            Self::Portless
        } else if has_default_delay {
            Self::Backend
        } else {
            Self::DelayedBackend
        }
    }

    /// Returns the waits for a `transition` that `audience` has confirmed.
    pub(super) fn choose_delays(
        self,
        transition: Transition,
        audience: Audience,
        stop_delay: Duration,
    ) -> Delays {
        let is_unused = self == Self::Portless && audience == Audience::Nobody;
        let is_confirmed = self != Self::HandWritten && audience == Audience::SiteBalancers;
        if is_unused || is_confirmed && transition == Transition::Return {
            return Delays::default();
        }

        let margin = if is_confirmed {
            IN_FLIGHT_MARGIN
        } else {
            RELOAD_MARGIN
        };
        let after_change = if is_confirmed && self == Self::Backend {
            Duration::ZERO
        } else {
            stop_delay
        };
        Delays {
            after_change,
            after_confirmation: margin.min(stop_delay),
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::api::Api;
    use oxetcd_hookfile::schema::announcer::DEFAULT_STOP_DELAY;

    use super::AnnouncerKind::{Backend, DelayedBackend, HandWritten, Portless};
    use super::*;

    #[test]
    fn only_the_key_and_the_check_together_mark_a_generated_announcer() {
        let (site_key, plain_key) = ("/services/live.shop/h1", "/services/shop/h1");

        for (key, value, check, delay, expected) in [
            (site_key, "10.0.0.1:80", true, "+3", Backend),
            (site_key, "[fd00::2]:80", true, "+3", Backend),
            (site_key, "10.0.0.1:80", true, "3", DelayedBackend),
            (site_key, "10.0.0.1:80", true, "1", DelayedBackend),
            (site_key, "10.0.0.1", true, "+3", Portless),
            (site_key, "fd00::2", true, "3", Portless),
            (site_key, "10.0.0.1", true, "30", DelayedBackend),
            (site_key, "10.0.0.1", false, "+3", HandWritten),
            (plain_key, "10.0.0.1", true, "+3", HandWritten),
        ] {
            let entry = Entry {
                api: Api::V2,
                key,
                value,
                ttl: Duration::ZERO,
                stop_delay: Duration::from_secs(delay.parse().expect("seconds")),
            };
            let kind = AnnouncerKind::of(entry, check, delay == DEFAULT_STOP_DELAY);
            assert_eq!(kind, expected, "{key} {value} {check:?} {delay}");
        }
    }

    #[test]
    fn the_stop_delay_is_skipped_only_where_it_protects_no_request() {
        let (none, usual, in_flight) = ((0, 0), (3000, 1000), (0, 2100));

        for (kind, audience, withdrawal, on_return) in [
            (Backend, Audience::SiteBalancers, in_flight, none),
            (DelayedBackend, Audience::SiteBalancers, (3000, 2100), none),
            (DelayedBackend, Audience::Other, usual, usual),
            (Backend, Audience::Nobody, usual, usual),
            (Backend, Audience::Other, usual, usual),
            (Portless, Audience::Nobody, none, none),
            (Portless, Audience::Other, usual, usual),
            (HandWritten, Audience::SiteBalancers, usual, usual),
            (HandWritten, Audience::Nobody, usual, usual),
        ] {
            let found = [Transition::Withdrawal, Transition::Return].map(|transition| {
                let delays = kind.choose_delays(transition, audience, Duration::from_secs(3));
                let margin = delays.after_confirmation;
                (delays.after_change.as_millis(), margin.as_millis())
            });
            assert_eq!(found, [withdrawal, on_return], "{kind:?} {audience:?}");
        }
    }
}
