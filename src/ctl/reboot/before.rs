//! The way to a reboot.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::Timestamp;
use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::after::{give_back, undo};
use super::daemon::{Daemon, has_drain, is_incomplete};
use super::lock::Lock;
use super::pending::{Pending, Record};
use super::plan::{Before, Holder, Step, Voter};
use super::{Failure, Progress, limit, list_keys, system, without_conflict};
use crate::config::hostname;
use crate::ctl::cluster::members;
use crate::ctl::health::cluster_health::find_failure;
use crate::ctl::health::survey::{Answered, Survey};
use crate::ctl::lock::{CODE_SIGNALLED, DRAIN_GRACE, Signals, is_service};
use crate::ctl::session::Session;
use crate::ctl::{Exit, GlobalOptions};
use crate::report::{ANNOUNCED, CUT_OFF, DRAINED, HOLDING, Items, Role};
use crate::rollout::Cause;

/// The longest wait for the announcers and locks of a drained host. The shutdown stops the rest.
const DRAIN_TIMEOUT: Duration = DRAIN_GRACE.saturating_add(Duration::from_secs(5));

/// The states of a service whose key may exist.
const MAY_BE_ANNOUNCED: [&str; 2] = [ANNOUNCED, CUT_OFF];

/// One run of `etcdctl reboot`.
struct Reboot {
    session: Session,
    is_forced: bool,
    boot: String,
    own: Holder,
    daemon: Option<Daemon>,
    /// None while another process has it.
    record: Option<Record>,
    /// The content of the record.
    pending: Option<Pending>,
    /// The time at which this process first saw the drain.
    drained_at: Option<Instant>,
    progress: Progress,
}

/// Takes the lock, drains this host and reboots it; after an error or a signal, undoes that.
pub(super) async fn reboot(global: &GlobalOptions, is_forced: bool) -> Result<(), Exit> {
    let mut reboot = Reboot::new(global, is_forced).await?;
    let mut signals = Signals::fatal()?;
    let prepared = tokio::select! {
        biased;
        signal = signals.next() => Err(explain_signal(signal)),
        () = sleep(global.total_timeout.unwrap_or(Duration::MAX)) => {
            Err(Exit::refused("--total-timeout has passed; this host was not rebooted"))
        }
        prepared = reboot.prepare() => prepared,
    };
    let result = match prepared {
        Ok(()) => reboot.commit().await,
        Err(exit) => Err(exit),
    };
    if result.is_err() {
        tokio::select! {
            () = reboot.call_off() => {}
            _ = signals.next() => {}
        }
    }
    result.map_err(|exit| reboot.session.explain_refusal(exit))
}

fn explain_signal(signal: Signal) -> Exit {
    if signal == Signal::SIGTERM && is_service() {
        return Exit::success();
    }
    Exit::plain(
        u8::try_from(CODE_SIGNALLED + signal as i32).unwrap_or(u8::MAX),
        "",
    )
}

impl Reboot {
    async fn new(global: &GlobalOptions, is_forced: bool) -> Result<Self, Exit> {
        let id = system::read_machine_id()?;
        Ok(Self {
            session: Session::new(global),
            is_forced,
            boot: system::read_boot_id().await?,
            own: Holder {
                name: Some(hostname().unwrap_or_else(|| id.clone())),
                id,
                is_worker: false,
            },
            daemon: None,
            record: None,
            pending: None,
            drained_at: None,
            progress: Progress::default(),
        })
    }

    /// Finds out what this host is. That needs a cluster that responds: until then, the daemon may be starting.
    async fn identify(&mut self) -> Result<(), Failure> {
        Lock::read(&self.session.client).await?;
        if let Some(daemon) = Daemon::find(&self.session) {
            let report = daemon.read_report().await?;
            // A standby may become a member at any time.
            self.own.is_worker = report.role == Role::Worker;
            self.own.name = Some(report.name);
            self.daemon = Some(daemon);
        }
        Ok(())
    }

    /// Takes steps until the host may go down.
    async fn prepare(&mut self) -> Result<(), Exit> {
        self.session.sync().await?;
        while let Err(failure) = limit(self.identify()).await {
            self.progress.recover(&self.session.client, failure).await?;
        }
        let record = loop {
            match Record::try_open()? {
                Some(record) => break record,
                None => {
                    self.progress
                        .wait_for("another etcdctl reboot on this host")
                        .await
                }
            }
        };
        self.pending = record.read()?;
        self.record = Some(record);
        loop {
            match limit(self.advance()).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(failure) => self.progress.recover(&self.session.client, failure).await?,
            }
        }
    }

    /// Reads the facts and takes one step. Returns whether the host may go down.
    async fn advance(&mut self) -> Result<bool, Failure> {
        let client = &self.session.client.clone();
        client.sync_again().await;
        let lock = Lock::read(client).await?;
        let claim = lock.claim(&self.own);
        let voters = if self.own.is_worker {
            Vec::new()
        } else {
            list_voters(
                &self.session,
                claim.is_held() || claim.find_obstacle().is_none(),
            )
            .await?
        };
        let (mut records, mut items, mut statuses) = (None, Items::default(), None);
        if let Some(daemon) = &self.daemon {
            records = daemon.fetch_records().await?;
            let report = daemon.read_report().await?;
            statuses = is_incomplete(&report, Timestamp::now())
                .then(|| String::from("the statuses of the services, since etcd has just started"));
            items = report.items;
        }
        let turn = records.as_ref().and_then(|records| records.turns.first());
        let turn = turn.map(|turn| {
            format!(
                "the turn of the hook {}; see etcdctl rollout status",
                turn.hook
            )
        });
        let is_drained = has_drain(records.as_ref(), Cause::Reboot);
        let mut remaining = Vec::new();
        if !is_drained {
            self.drained_at = None;
        } else if self.drained_at.get_or_insert_with(Instant::now).elapsed() < DRAIN_TIMEOUT {
            remaining = list_keys(&items.services, &MAY_BE_ANNOUNCED);
            remaining.extend(list_keys(&items.locks, &[HOLDING]));
        }
        let work = turn.or_else(system::find_package_change).or(statuses);
        let facts = Before {
            claim,
            voters: &voters,
            is_forced: self.is_forced,
            is_inherited: !self.is_revocable(),
            work: work.as_deref(),
            needs_drain: records.is_some() && !is_drained,
            remaining: &remaining,
        };
        match facts.decide() {
            Step::Refuse(reason) => return Err(Exit::refused(reason).into()),
            Step::WaitFor(reason) => self.progress.wait_for(&reason).await,
            Step::Take if self.has_new_daemon() => self.identify().await?,
            Step::Take => {
                if self.daemon.is_none() {
                    self.progress.show(
                        "found no socket of an etcd on this host: it is not drained, and its services are not awaited",
                    );
                }
                // The lock of an earlier reboot was released, and its services are no longer awaited.
                self.pending
                    .take_if(|pending| !pending.is_revocable(&self.boot));
                self.save(|_| {})?;
                system::arrange_finish().await?;
                let taken = lock.take(client, &self.own).await;
                if matches!(taken, Err(Failure::Fatal(_))) {
                    // There is nothing to undo, and no right to do so.
                    self.forget()?;
                }
                taken?;
                self.progress.show("took the reboot lock");
            }
            Step::GiveBack(reason) => {
                if let Some(pending) = &self.pending {
                    give_back(&self.session, pending).await?;
                }
                self.forget()?;
                self.progress.wait_for(&reason).await;
            }
            Step::Drain => {
                self.note_services(&items)?;
                if let Some(daemon) = &self.daemon {
                    daemon.set_drain(true).await?;
                }
                self.progress.show("drained this host");
            }
            Step::Reboot => {
                self.note_services(&items)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether etcd has started during the wait. Once the lock may be taken, the identity must stay.
    fn has_new_daemon(&self) -> bool {
        self.daemon.is_none() && !self.is_revocable() && Daemon::find(&self.session).is_some()
    }

    /// Adds the announced services to those that must come back, and the healthy ones that a drain keeps out: that may be the
    /// drain of an attempt that has just given the lock back.
    fn note_services(&mut self, items: &Items) -> Result<(), Exit> {
        let mut healthy = items.services.clone();
        // Announcers and daemons of 0.2.0 lack the field, and have a detail only for a failure.
        healthy.retain(|service| !service.is_failing.unwrap_or(!service.detail.is_empty()));
        self.save(|pending| {
            pending
                .services
                .extend(list_keys(&items.services, &MAY_BE_ANNOUNCED));
            pending.services.extend(list_keys(&healthy, &[DRAINED]));
            pending.services.sort();
            pending.services.dedup();
        })
    }

    /// Changes the record, or creates it.
    fn save(&mut self, change: impl FnOnce(&mut Pending)) -> Result<(), Exit> {
        let new = || {
            Pending::new(
                &self.boot,
                &self.own.id,
                self.own.label(),
                self.daemon.is_some(),
            )
        };
        let pending = self.pending.get_or_insert_with(new);
        change(pending);
        self.record
            .iter()
            .try_for_each(|record| record.write(pending))
    }

    fn is_revocable(&self) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| pending.is_revocable(&self.boot))
    }

    async fn commit(&mut self) -> Result<(), Exit> {
        system::arrange_finish().await?;
        let (earlier, boot) = (self.pending.clone(), self.boot.clone());
        self.save(|pending| (pending.boot, pending.is_committed) = (boot, true))?;
        self.progress.show("rebooting");
        let result = system::reboot().await;
        if result.is_err() {
            self.pending = earlier;
            self.save(|_| {})?;
        }
        result
    }

    /// Removes the record.
    fn forget(&mut self) -> Result<(), Exit> {
        self.pending = None;
        self.record.iter().try_for_each(Record::remove)
    }

    /// Undoes the steps, unless the host goes down anyway or has yet to recover from an earlier reboot.
    async fn call_off(&mut self) {
        let (Some(record), Some(pending)) = (&self.record, &self.pending) else {
            return;
        };
        let undoing = async || limit(undo(&self.session, pending, &self.boot)).await;
        let status = match without_conflict(undoing).await {
            Ok(true) => record.remove().map(|()| "called the reboot off"),
            Ok(false) => Ok(
                "the reboot lock stays with this host until it is back from its reboot; see systemctl status etcd-reboot-finish",
            ),
            Err(exit) => Err(exit),
        };
        self.progress.show(&status.map_or_else(
            |exit| {
                format!(
                    "cannot clean up now, and leaves that to etcd-reboot-finish.service: {}",
                    exit.reason()
                )
            },
            String::from,
        ));
    }
}

/// Lists the voters. Their health is checked only if `checks`, since that takes requests to all of them.
async fn list_voters(session: &Session, checks: bool) -> Result<Vec<Voter>, Failure> {
    let mut list = members::read_list(session)
        .await
        .map_err(Failure::Unavailable)?;
    list.members
        .retain(|member| !list.learners.contains(&member.id));
    let failed = |member: members::Member, why: &str| Voter {
        name: if member.name.is_empty() {
            member.id
        } else {
            member.name
        },
        failure: Some(why.to_owned()),
    };
    // Those of the first members that have not joined count for the quorum.
    let mut voters = Vec::from_iter(
        list.unstarted
            .into_iter()
            .map(|member| failed(member, "it has not joined")),
    );
    if !checks {
        voters.extend(
            list.members
                .into_iter()
                .map(|member| failed(member, "not checked")),
        );
        return Ok(voters);
    }
    let survey = Survey::take_of(session, list.members).await;
    let check = async |one: &Answered| {
        let is_learner = one
            .answer
            .as_ref()
            .is_ok_and(|report| report.metrics.number_or_0("etcd_server_is_learner") > 0.0);
        Voter {
            name: one.member.name.clone(),
            // It is about to be promoted.
            failure: find_failure(session, one)
                .await
                .or(is_learner.then(|| String::from("it is still catching up"))),
        }
    };
    voters.extend(join_all(survey.members.iter().map(check)).await);
    Ok(voters)
}
