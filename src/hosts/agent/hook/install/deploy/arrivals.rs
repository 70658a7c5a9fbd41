//! Observes the announcers of a hook's `services` that were not announcing before its turn, as on
//! the hook's first run. Also notices if the cluster refuses any announcement of those services.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oxetcd_base::access::site_layout::parse_instance_key;
use oxetcd_fleet::report::{CUT_OFF, Item, NOT_RUNNING, WITHDRAWN};
use oxetcd_rollout::host::turn::Arrival;

use crate::services::{LocalService, is_named};
use crate::systemd::UnitWatch;

/// The time that an announcer gets to send its first status, or to notice that the hook has
/// released its service. After that, the announcer is taken to be one that cannot report, or that
/// another hook keeps withdrawn.
const REACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The monitor for one name in `services`.
pub(super) struct ArrivalWatch {
    name: String,
    /// The IDs of the announcer processes that had ended before the command.
    ended_runs: BTreeSet<String>,
    /// The keys that had a running announcer before the command.
    known_keys: BTreeSet<String>,
    /// The watch on the packaged announcer's unit.
    watch: UnitWatch,
    /// The start of the `REACTION_TIMEOUT`.
    expected_since: Instant,
}

impl ArrivalWatch {
    /// Starts to watch `name`. `announcers` are the host's announcers before the command.
    pub(super) fn new(name: &str, announcers: &[Item]) -> Self {
        let (ended, running): (Vec<_>, Vec<_>) = announcers
            .iter()
            .partition(|item| item.state == NOT_RUNNING);

        Self {
            name: name.to_owned(),
            ended_runs: ended.into_iter().map(to_run).collect(),
            known_keys: running.into_iter().map(Item::label).collect(),
            watch: UnitWatch::default(),
            expected_since: Instant::now(),
        }
    }

    /// Restarts the time in which the announcer should react.
    pub(super) fn postpone(&mut self) {
        self.expected_since = Instant::now();
    }

    /// Returns what keeps the service from being announced, if the turn must wait for it or fail.
    /// The turn itself follows the services in `tracked`.
    pub(super) async fn observe(
        &mut self,
        announcers: &[Item],
        tracked: &[LocalService],
    ) -> Option<Arrival> {
        let matching = announcers.iter().filter(|item| is_named(item, &self.name));
        let matching = Vec::from_iter(matching);
        let is_tracked = |item: &Item| tracked.iter().any(|service| service.name == item.label());

        for item in &matching {
            if let Some(cause) = item.find_refusal()
                && !self.ended_runs.contains(&to_run(item))
            {
                return Some(Arrival::Refused(format!("{} is {cause}", item.label())));
            }
        }

        if matching
            .iter()
            .all(|item| item.state == NOT_RUNNING && !is_tracked(item))
        {
            return self.rate_unit().await;
        }
        let untracked = matching.into_iter().filter(|item| !is_tracked(item));
        untracked.filter_map(|item| self.rate(item)).max()
    }

    fn rate(&self, item: &Item) -> Option<Arrival> {
        // A failing check is normal for a role that another host has. So insist on a passing check
        // only for a new instance of a service that is declared redundant, or for a site's instance.
        let is_redundant = item.announcer.as_ref()?.redundant == Some(true);
        let is_of_site = parse_instance_key(item.key_or_name())
            .is_some_and(|(site, service, _)| self.name == format!("{site}.{service}.service"));
        let must_pass = is_of_site || is_redundant && !self.known_keys.contains(&item.label());

        let is_pending = match item.state.as_str() {
            CUT_OFF => return Some(Arrival::Disconnected),
            "starting" => true,
            "failing" => must_pass,
            WITHDRAWN => self.may_still_react(),
            _ => false,
        };
        is_pending.then(|| Arrival::Pending(format!("{} is {}", item.label(), item.describe())))
    }

    async fn rate_unit(&mut self) -> Option<Arrival> {
        let name = format!("etcd-announce@{}", self.name.trim_end_matches(".service"));
        let state = self.watch.query(&name).await?;
        if state.is_stopped() {
            return None;
        }
        if !state.is_active() {
            self.postpone();
        }
        self.may_still_react()
            .then(|| Arrival::Pending(format!("{name} has not started; see its log")))
    }

    fn may_still_react(&self) -> bool {
        self.expected_since.elapsed() < REACTION_TIMEOUT
    }
}

fn to_run(item: &Item) -> String {
    let facts = item.announcer.as_ref();
    facts.map(|facts| facts.run.clone()).unwrap_or_default()
}
