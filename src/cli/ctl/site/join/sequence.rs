//! Changes the hosts in an order that keeps the cluster available, and stops at the first failure.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use oxetcd_fleet::report::table::SILENCE;
use oxetcd_fleet::report::view::{Host, Role};
use oxetcd_site::Header;

use super::cluster::{Cluster, Expectation};
use super::label_with_host;
use super::plan::HostPlan;
use crate::Exit;
use crate::frame::session::Session;
use crate::wait::progress::print_progress;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time for which a restarted host must stay healthy. It outlasts the last reports of the replaced processes.
const HOLD: Duration = SILENCE.saturating_add(Duration::from_secs(2));

pub(super) struct Sequence<'a> {
    pub(super) session: &'a Session,
    pub(super) header: &'a Header,
    /// The time that a host gets to become healthy.
    pub(super) patience: Duration,
    pub(super) changes_site: bool,
}

impl Sequence<'_> {
    /// Brings up the members that are new or down. All are started before any is awaited, because they may need each other.
    pub(super) async fn start_members(&self, plans: &[HostPlan<'_>]) -> Result<(), Exit> {
        for plan in plans {
            if plan.is_absent_member && !plan.is_empty() {
                self.change(plan).await?;
            }
        }

        for plan in plans {
            if plan.host.is_member && !plan.host.has_quorum && !needs_turn(plan) {
                self.wait_for_daemon(plan).await?;
            }
        }
        Ok(())
    }

    /// Changes the other hosts one at a time: the members with the leader last, and then the workers.
    pub(super) async fn change_others(&self, plans: &[HostPlan<'_>]) -> Result<(), Exit> {
        let (mut pending, done): (Vec<_>, Vec<_>) = plans.iter().partition(|plan| needs_turn(plan));
        for plan in &done {
            self.wait_for_health(plan, None).await?;
        }

        // Do not let a rerun carry a bad package past the host whose service it has broken.
        let mut cluster = Cluster::fetch(self.session).await?;
        let is_upgrade = pending.iter().any(|plan| plan.replaces_package());
        if is_upgrade {
            let site = self.header.name.as_str();
            cluster.read_services(self.session, site).await?;
        }
        for plan in done {
            if is_upgrade
                && plan.is_empty()
                && let Some(fault) = cluster.find_fault(&plan.host.name)
            {
                let cause = format!("it already has this package, and is unhealthy: {fault}");
                return Err(stop_at(plan, cause));
            }
        }

        // Among equals, a host that is down goes first, because the change may be its repair.
        pending.sort_by_key(|plan| {
            let is_up = cluster.find_reporting(&plan.host.name).is_some();
            let is_leader = cluster.role(&plan.host.name) == Some(Role::Leader);
            (!plan.host.is_member, is_leader, plan.host.has_quorum, is_up)
        });
        for plan in pending {
            self.take_turn(plan).await?;
        }
        Ok(())
    }

    async fn take_turn(&self, plan: &HostPlan<'_>) -> Result<(), Exit> {
        let name = &plan.host.name;
        let cluster = Cluster::fetch(self.session)
            .await
            .map_err(|exit| stop_at(plan, exit.reason()))?;
        cluster
            .check_restart(name)
            .map_err(|cause| stop_at(plan, cause))?;

        let before = cluster.find_own_report(plan.host);
        self.change(plan).await?;
        self.wait_for_daemon(plan).await?;
        self.wait_for_health(plan, before).await
    }

    async fn change(&self, plan: &HostPlan<'_>) -> Result<(), Exit> {
        self.report(plan, &plan.describe());
        let package = plan
            .installation
            .as_ref()
            .map(|installation| installation.package);
        let variables = [
            ("document", plan.document.clone().unwrap_or_default()),
            ("changes_site", self.changes_site.to_string()),
        ];

        let changed = plan.host.ssh.run("change", &variables, package).await;
        changed.map(drop).map_err(|error| stop_at(plan, error))
    }

    async fn wait_for_daemon(&self, plan: &HostPlan<'_>) -> Result<(), Exit> {
        let seconds = self.patience.as_secs();
        self.report(plan, &format!("waiting up to {seconds} s for its health"));
        let variables = [
            ("is_member", plan.host.is_member.to_string()),
            ("seconds", seconds.to_string()),
        ];

        let ready = plan.host.ssh.run("wait", &variables, None).await;
        ready.map(drop).map_err(|error| stop_at(plan, error))
    }

    /// Waits until the cluster sees the host as healthy. A host that ran `before` must also stay healthy for [`HOLD`].
    async fn wait_for_health(
        &self,
        plan: &HostPlan<'_>,
        before: Option<&Host>,
    ) -> Result<(), Exit> {
        let name = &plan.host.name;
        let opts_in = plan.needs_join && self.header.hosts.contains(name);
        let expected = Expectation {
            site: opts_in.then_some(self.header.name.as_str()),
            before,
            replaces_own_document: plan.needs_join && plan.host.document.is_none(),
        };
        let deadline = Instant::now() + self.patience;
        let mut healthy_since = None;
        let mut has_announced_wait = !plan.is_empty();

        loop {
            let health = match Cluster::fetch(self.session).await {
                Ok(cluster) => cluster.check_health(name, &expected),
                Err(exit) => Err(exit.reason().to_owned()),
            };

            if let Err(cause) = health {
                if Instant::now() >= deadline {
                    return Err(stop_at(plan, cause));
                }
                if !has_announced_wait {
                    self.report(plan, &format!("waiting, because {cause}"));
                    has_announced_wait = true;
                }
                healthy_since = None;
            } else if before.is_none()
                || healthy_since.get_or_insert_with(Instant::now).elapsed() >= HOLD
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn report(&self, plan: &HostPlan<'_>, text: &str) {
        print_progress(self.session, &label_with_host(&plan.host.name, text));
    }
}

fn needs_turn(plan: &HostPlan<'_>) -> bool {
    !plan.is_empty() && !plan.is_absent_member
}

fn stop_at(plan: &HostPlan<'_>, cause: impl Display) -> Exit {
    Exit::incomplete(format!(
        "stopped at {}\nhint: no further host was changed. Correct the cause, and run this command again. \
         --exclude leaves a host out, and --allow-older takes the previous package",
        label_with_host(&plan.host.name, cause)
    ))
}
