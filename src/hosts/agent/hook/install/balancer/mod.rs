//! Makes a balancer follow its backends. This file has the in-memory state of following, and reports it.
//!
//! A *balancer* is a hook whose templates list instances. Its edits take turns, and are rendered
//! with the instances in its state file. It *follows* other instances without a turn, by rendering
//! the release of its installed files again, because the instances are its facts.
//!
//! - `follow` has the steps of following.
//! - `rebuild` keeps the instances that have yet to appear in a new cluster.
//! - `leaving` follows while a removed balancer waits for its retirement.
//!
//! `keys::instances` watches the announcements, and `record::balancer_release` saves the release.

mod follow;
pub(crate) mod leaving;
mod rebuild;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinSet;

use oxetcd_base::access::site_layout::instances_prefix;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::Client;
use oxetcd_fleet::report::{FollowerFacts, StepFailure};
use oxetcd_template::watched::subject::Subject;

use crate::hook::keys::feed::{Feed, Feeds, Relisting};
use crate::hook::keys::instances::{self, Instances};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::balancer_release;
use crate::hook::record::release::Release;
use crate::hook::record::site::SiteRecord;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::sleep_until;
use crate::hook::status::notify::Notify;
use crate::hook::status::{self, Following};
use rebuild::LateInstances;

/// The bounds of the delay after a failure to follow.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Balancer {
    /// The release of the last good files, or `None` if those files list no instances.
    pub(super) passed: Option<Arc<Release>>,
    /// The files that are in place. It applies only while the hook's command is pending.
    pub(super) installed: Installed,
    /// The last cluster in which the hook has found its own keys.
    pub(crate) cluster: Option<String>,
    awaited: Option<LateInstances>,
    instances: watch::Receiver<Option<Instances>>,
    /// The time at which to follow even if the instances have not changed.
    due_at: Option<Instant>,
    failures: u32,
    /// Whether the last attempt to follow has ended without a confirmation.
    is_behind: bool,
    name: String,
    notify: Rc<Notify>,
    _watching: JoinSet<()>,
}

/// The version of a balancer's files during an unfinished change.
pub(crate) enum Installed {
    Passed,
    OnTrial(Option<Arc<Release>>),
    /// The files must not be loaded, because a retry or a rollback has yet to replace them.
    Unusable,
}

impl Balancer {
    /// Starts to watch the backends of the hook's present and last good version, if there are any.
    pub(crate) fn start(
        plan: &StatePlan,
        record: &RenderRecord,
        feeds: &Feeds,
        client: &Arc<Client>,
        notify: &Rc<Notify>,
    ) -> Option<Self> {
        let site = plan.hook.site_name()?;
        let saved = record.site.inputs.as_deref();
        let passed = saved.and_then(|digest| balancer_release::load(plan, digest));

        let earlier = passed.iter().flat_map(|release| release.hook.backends());
        let prefixes: BTreeMap<String, String> = earlier
            .chain(plan.hook.backends())
            .map(|service| (service.clone(), instances_prefix(site, service)))
            .collect();
        if prefixes.is_empty() {
            return None;
        }

        notify.update(&plan.name, |status| {
            status.following = Some(Following::default());
            status.follower = Some(Self::to_follower(
                plan,
                prefixes.values().cloned().collect(),
            ));
        });

        let subjects = prefixes.values().map(|key| Subject {
            api: plan.subject.api,
            key: key.clone(),
            recursive: true,
        });
        let feed = feeds.subscribe(client, &Vec::from_iter(subjects), Relisting::Always);
        let (sender, receiver) = watch::channel(None);
        let mut watching = JoinSet::new();
        watching.spawn_local(report_outages(
            Rc::clone(&feed),
            Rc::clone(notify),
            plan.name.clone(),
        ));
        watching.spawn_local(async move { instances::publish(&feed, &prefixes, &sender).await });

        Some(Self {
            passed: passed.map(Arc::new),
            installed: Installed::Unusable,
            cluster: record.cluster.clone(),
            awaited: None,
            instances: receiver,
            due_at: None,
            failures: 0,
            is_behind: false,
            name: plan.name.clone(),
            notify: Rc::clone(notify),
            _watching: watching,
        })
    }

    /// Describes a follower of the instances below `prefixes` that has confirmed nothing yet.
    pub(crate) fn to_follower(plan: &StatePlan, prefixes: Vec<String>) -> FollowerFacts {
        FollowerFacts {
            api: plan.subject.api,
            keys: prefixes,
            recursive: true,
            ..FollowerFacts::default()
        }
    }

    /// Returns whether the last good files list instances, and following them is not failing.
    pub(crate) fn can_follow(&self) -> bool {
        self.passed.is_some() && self.failures == 0
    }

    /// Returns whether the balancer confirms its instances, as it also does before it lists any.
    pub(crate) fn is_confirming(&self) -> bool {
        !self.is_behind
    }

    /// Lists those of `backends` that are known to have no instance now.
    pub(crate) fn list_empty(&self, backends: &[String]) -> BTreeSet<String> {
        let Some(instances) = &*self.instances.borrow() else {
            return BTreeSet::new();
        };
        let is_empty = |backend: &&String| !instances.lists.contains_key(*backend);
        backends.iter().filter(is_empty).cloned().collect()
    }

    /// Records which files are in place, and has them compared with the instances.
    pub(super) fn install(&mut self, installed: Installed) {
        self.installed = installed;
        self.due_at = Some(Instant::now());
    }

    /// Records that the installed files, which were rendered from `release`, are now the last good ones.
    pub(crate) fn pass(&mut self, release: Option<Arc<Release>>) {
        self.passed = release.filter(|release| release.lists_instances());
        self.install(Installed::Passed);
    }

    /// Returns the instances to follow, if they have changed or another attempt is due.
    pub(super) fn take_due(&mut self) -> Option<Instances> {
        let has_changed = self.instances.has_changed().unwrap_or(false);
        if !has_changed && self.due_at.is_none_or(|due| due > Instant::now()) {
            return None;
        }

        self.due_at = None;
        let instances = self.instances.borrow_and_update().clone();
        self.is_behind |= instances.is_some();
        instances
    }

    /// Adds the recorded instances that may yet appear in a new cluster, and omits those from a backup.
    pub(super) async fn bridge_clusters(
        &mut self,
        instances: &mut Instances,
        record: &mut SiteRecord,
    ) {
        let Some(cluster) = &instances.cluster else {
            return;
        };

        if record
            .cluster
            .as_ref()
            .is_some_and(|known| known != cluster)
        {
            let now = Instant::now();
            let awaited = self.awaited.get_or_insert_with(|| {
                LateInstances::new(record.backends.clone(), &instances.lists, now)
            });
            awaited.forget_stopped(now).await;
            if let Some(due_at) = awaited.correct(&mut instances.lists, now) {
                self.due_at = Some(due_at);
                return;
            }
        }
        self.awaited = None;
        record.cluster = Some(cluster.clone());
    }

    /// Records the cluster in which the hook has found its own keys.
    pub(crate) fn accept_cluster(&mut self, cluster: Option<&String>) {
        if self.cluster.as_ref() != cluster {
            self.cluster = cluster.cloned();
            self.due_at = Some(Instant::now());
        }
    }

    /// Waits until `balancer` has to follow, and forever if there is none.
    pub(crate) fn wait(balancer: Option<&Self>) -> impl Future<Output = ()> + use<> {
        let state = balancer.map(|balancer| (balancer.instances.clone(), balancer.due_at));
        async move {
            let Some((mut instances, due_at)) = state else {
                return std::future::pending().await;
            };
            tokio::select! {
                Ok(()) = instances.changed() => {}
                () = sleep_until(due_at) => {}
            }
        }
    }

    /// Tells the announcers that the service has loaded `instances`.
    pub(super) fn confirm(&mut self, instances: Instances) {
        self.failures = 0;
        self.is_behind = false;
        self.notify.update(&self.name, |status| {
            status.following.get_or_insert_default().fault = None;
            if let Some(follower) = &mut status.follower {
                follower.applied = instances.index;
                follower.skipped = instances.skipped;
            }
        });
    }

    /// Reports a failure to follow, and schedules another attempt.
    pub(super) fn fail(&mut self, failure: StepFailure) {
        let delay = Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX).delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.due_at = Some(Instant::now() + delay);

        self.notify.update(&self.name, |status| {
            let following = status.following.get_or_insert_default();
            if following.fault.as_ref() != Some(&failure.reason) {
                following.fault = Some(failure.reason.clone());
                status.failure = Some(failure);
            }
        });
    }
}

async fn report_outages(feed: Rc<Feed>, notify: Rc<Notify>, name: String) {
    let mut states = feed.state.clone();
    let mut cut_off_since: Option<u64> = None;

    while states
        .wait_for(|state| state.outage.is_some() != cut_off_since.is_some())
        .await
        .is_ok()
    {
        cut_off_since = match cut_off_since {
            Some(_) => None,
            None => Some(status::now()),
        };
        notify.update(&name, |status| {
            status.following.get_or_insert_default().cut_off_since = cut_off_since;
        });
    }
}
