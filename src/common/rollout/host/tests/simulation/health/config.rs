//! The hooks of the simulated fleet, and the true effect of each value and hook file.

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::{Group, MinHealthy, Pace, View};
use oxetcd_testing::random::Random;

use super::keys::KEYS_PER_HOOK;
use super::{Millis, SECOND};

/// The effect of a value or of a hook file on a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    #[default]
    Good,
    /// The service works for this long after each start.
    DiesAfter(Millis),
    /// The service alternates between working and failing.
    CrashLoop,
    /// The service passes its health check, and only `verify` notices the fault.
    WrongResponses,
    NeverWorks,
    /// The template's check fails, so no file is replaced.
    Rejected,
}

/// A version of a hook's keys, or of its file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) number: u64,
    /// The part of `number` that comes from a key which the template does not use.
    pub(super) unused: u64,
    pub(super) effect: Effect,
    /// The value of each key. A file has none.
    pub(super) keys: [usize; KEYS_PER_HOOK],
}

/// The files that a hook renders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Config {
    pub(super) value: Version,
    pub(super) file: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// A redundant service behind the balancer.
    Web,
    /// A redundant service whose clients read its keys.
    Api,
    /// A service of which only the primary passes its check.
    Database,
}

/// A hook that every host has, with its keys.
#[derive(Clone, Debug)]
pub(super) struct Deployment {
    pub(super) group: Group,
    /// The service that its command restarts.
    pub(super) service: Option<Service>,
    /// Whether the hook has `services` on the hosts whose agents know that key.
    pub(super) names_services: bool,
    /// The key that the hook watches, but that its template does not use.
    pub(super) unused_key: Option<usize>,
    /// Whether one of its keys defines the hook. Each value of that key has another template and command.
    pub(super) is_from_key: bool,
    /// The version of a local hook's command. All versions work alike.
    pub(super) command: usize,
    pub(super) at_once: u32,
    /// The settings of a site's service. Its hosts do not send `at_once`, which only the checks use.
    pub(super) pace: Option<Pace>,
    pub(super) min_healthy: Option<MinHealthy>,
    pub(super) has_verify: bool,
    pub(super) rolls_back: bool,
    pub(super) healthy_for: Option<Millis>,
    pub(super) config: Config,
    /// The index at which the value was written.
    pub(super) index: u64,
    /// The earlier values, the oldest first.
    pub(super) history: Vec<Version>,
}

impl Effect {
    /// Returns whether a service passes its health check at this time after its start.
    pub(super) fn is_alive_after(self, uptime: Millis) -> bool {
        match self {
            Self::Good | Self::WrongResponses => true,
            Self::DiesAfter(lifetime) => uptime < lifetime,
            Self::CrashLoop => uptime % (22 * SECOND) < 13 * SECOND,
            Self::NeverWorks | Self::Rejected => false,
        }
    }
}

impl Version {
    fn rendered(self) -> u64 {
        self.number - self.unused
    }
}

impl Config {
    pub(super) fn renders_like(self, other: Self) -> bool {
        self.value.rendered() == other.value.rendered() && self.file == other.file
    }

    pub(super) fn effect(self) -> Effect {
        self.value.effect.max(self.file.effect)
    }

    pub(super) fn is_good(self) -> bool {
        self.effect() == Effect::Good
    }

    pub(super) fn to_view(self, index: u64) -> View {
        View {
            index,
            state: self.value.number.to_string(),
            content: format!("{}/{}", self.value.rendered(), self.file.number),
            gap: None,
        }
    }
}

impl Service {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Api => "api",
            Self::Database => "db",
        }
    }
}

impl Deployment {
    pub(super) fn draw(random: &mut Random, service: Option<Service>) -> Self {
        let name = service.map_or("motd", Service::name);
        Self {
            group: Group {
                api: *random.pick(&[Api::V2, Api::V3]),
                key: format!("/config/{name}"),
                hook: name.to_owned(),
            },
            service,
            names_services: random.permille(600),
            unused_key: random.permille(300).then_some(1),
            is_from_key: false,
            command: 0,
            min_healthy: None,
            pace: None,
            at_once: *random.pick(&[1, 1, 2, 3]),
            // No announcer shows the failure of a replica, or of a hook without a service.
            has_verify: random.permille(700) || matches!(service, None | Some(Service::Database)),
            rolls_back: random.permille(750),
            healthy_for: *random.pick(&[None, None, Some(0), Some(4 * SECOND)]),
            config: Config::default(),
            index: 1,
            history: Vec::new(),
        }
    }

    /// Draws the effect of a mistake that this hook's checks can notice.
    pub(super) fn draw_mistake(&self, random: &mut Random) -> Effect {
        let is_redundant = matches!(self.service, Some(Service::Web | Service::Api));
        match random.below(8) {
            0..=2 if is_redundant => Effect::DiesAfter((2 + random.below(20)) * SECOND),
            3 if is_redundant => Effect::CrashLoop,
            4 | 5 if self.has_verify => Effect::WrongResponses,
            6 => Effect::Rejected,
            _ => Effect::NeverWorks,
        }
    }
}
