//! A host and its hook, which carries out the tasks of the real deployer.

use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};
use oxetcd_fleet::rollout::{
    Change, HookFacts, QueueStatus, Request, Response, StepOrigin, StepTrust, Verdict,
};

use super::{FIRST_INSTALL_MAX, TIME_LIMIT, World};
use crate::host::deployer::{
    Comparison, Deployer, Fault, FaultKind, HostFacts, ServiceProbe, Settings, Step, Task, Trial,
};
use crate::host::evidence::{Definition, HookEvidence};
use crate::host::tests::simulation::name;
use crate::host::{Options, Progress};
use crate::tests::samples::{group, view};

/// The seconds that the command and `verify` take.
const ACTIVATION_TIME: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Up,
    /// The host runs, but cannot reach the cluster.
    Partitioned {
        until: u64,
    },
    /// The host is gone without notice.
    Dead,
    PoweredOff,
}

pub(super) struct Host {
    pub(super) name: String,
    pub(super) is_voter: bool,
    pub(super) presence: Presence,
    pub(super) heard_at: u64,
    /// The time at which the cloud replaces the host, if it is gone.
    pub(super) replaced_at: u64,
    pub(super) is_forgotten: bool,
    /// The time by which a new host must serve, unless a fault has struck it.
    due_at: Option<u64>,
    deployer: Deployer,
    /// The running trial, with the time at which its activation ends and whether it fails.
    trial: Option<(Box<Trial>, u64, bool)>,
    /// The indexes of the keys in the files on disk, and in the last good files.
    files: Option<u64>,
    good: Option<u64>,
    is_command_pending: bool,
    /// The indexes of the keys that the hook has last read, and of those that it wants to install.
    present: u64,
    wanted: u64,
}

impl Host {
    pub(super) fn is_changing(&self) -> bool {
        self.trial.is_some() && self.presence == Presence::Up
    }

    pub(super) fn serves(&self, index: u64) -> bool {
        self.presence == Presence::Up && self.good == Some(index) && self.trial.is_none()
    }

    fn to_facts(&self) -> HostFacts {
        HostFacts {
            is_command_pending: self.is_command_pending,
            has_never_passed: self.good.is_none(),
            has_intact_files: true,
            has_outage: self.presence != Presence::Up,
            has_fallen_back: self.wanted != self.present,
            ..HostFacts::default()
        }
    }
}

impl World {
    /// Boots a host, which has the files of the version `files`, or none.
    pub(super) fn add_host(&mut self, is_voter: bool, files: Option<u64>) {
        let settings = Settings {
            options: Options {
                at_once: Some(self.at_once),
                recursive: true,
            },
            definition: Definition {
                has_verify: true,
                rolls_back: true,
                ..Definition::default()
            },
            guards_first_run: !self.is_site,
            must_prepare: files.is_none() && self.random.permille(300),
            ..Settings::default()
        };
        let (evidence, facts) = (HookEvidence::default(), HostFacts::default());

        self.hosts.push(Host {
            name: name(self.hosts.len()),
            is_voter,
            presence: Presence::Up,
            heard_at: self.now,
            replaced_at: 0,
            is_forgotten: false,
            due_at: Some(self.now + FIRST_INSTALL_MAX),
            deployer: Deployer::new(settings, Progress::Settled, evidence, &facts),
            trial: None,
            files,
            good: files,
            is_command_pending: false,
            present: 0,
            wanted: 0,
        });
    }

    pub(super) fn advance_hook(&mut self, number: usize) -> Result<(), String> {
        let host = &mut self.hosts[number];
        match host.presence {
            Presence::Dead | Presence::PoweredOff => return Ok(()),
            Presence::Partitioned { .. } => host.due_at = None,
            Presence::Up => {}
        }
        if host.good.is_none() && host.due_at.is_some_and(|due| self.now > due) {
            return Err(format!("the new host h{number} does not serve"));
        }

        if let Some((trial, _, fails)) = host.trial.take_if(|(_, end, _)| *end <= self.now) {
            let fault = fails.then(|| Fault::new(FaultKind::Failure, "verify"));
            self.continue_trial(number, trial, fault)?;
        }
        if self.hosts[number].trial.is_none() && self.hosts[number].presence == Presence::Up {
            self.listen(number);
        }
        self.act(number)
    }

    /// Gives a host the present keys and its place in the queue.
    fn listen(&mut self, number: usize) {
        let index = self.index();
        let host = &mut self.hosts[number];
        if host.present != index || host.good.is_some() && host.wanted != index {
            host.present = index;
            self.want(number, index);
        }

        let (status, now) = (self.read_status(number), self.instant());
        let deployer = &mut self.hosts[number].deployer;
        let known = deployer.machine().queue_status();
        if known.is_some_and(|known| status.differs_from(known)) {
            deployer.hear(Some(status), now);
        }
    }

    /// Tells the deployer that the host should install the version `index`.
    fn want(&mut self, number: usize, index: u64) {
        let now = self.instant();
        let host = &mut self.hosts[number];
        host.wanted = index;

        let facts = HookFacts {
            has_never_passed: host.good.is_none(),
            limit_seconds: Some(TIME_LIMIT),
            ..HookFacts::default()
        };
        let comparison = Comparison {
            is_current: host.files == Some(index) && !host.is_command_pending,
            is_new: host.files.is_none(),
            can_roll_back: host.good.is_some(),
            can_remove: host.good.is_none(),
            ..Comparison::default()
        };
        host.deployer.describe(facts, false, now);
        host.deployer
            .observe(view(index, &index.to_string()), comparison);
    }

    fn act(&mut self, number: usize) -> Result<(), String> {
        let now = self.instant();
        while self.hosts[number].trial.is_none() {
            let host = &mut self.hosts[number];
            let facts = host.to_facts();
            match host.deployer.next(&facts, now) {
                Task::Wait(_) => break,
                Task::Save(_) => host.deployer.saved(Ok::<(), &str>(()), now),
                Task::AskOrder => {
                    let answer = Ok(Clearance::default());
                    host.deployer
                        .cleared(&OrderQuery::default(), answer, None, now);
                }
                Task::ProbeService => {
                    let probe = ServiceProbe {
                        passes: Some(false),
                        ..ServiceProbe::default()
                    };
                    host.deployer.probed(probe, now);
                }
                Task::Send(request) => {
                    let response = self.send(number, *request);
                    self.hosts[number].deployer.responded(response, now);
                    self.choose_first_release(number);
                }
                Task::Run(trial) => self.continue_trial(number, trial, None)?,
                task @ (Task::SurveyContact
                | Task::CompareFiles
                | Task::RestoreFiles
                | Task::RewriteFiles
                | Task::RepairInPlace { .. }
                | Task::Exit) => panic!("no event leads to {task:?}"),
            }
        }
        Ok(())
    }

    fn choose_first_release(&mut self, number: usize) {
        let host = &self.hosts[number];
        if host.wanted != host.present {
            if host.deployer.has_outdated_fallback() {
                self.want(number, host.present);
            }
        } else if let Some(good) = host.deployer.find_fallback() {
            let is_halted = self.records.find_halt(&group()).is_some();
            self.coverage.insert(if is_halted {
                "first install during a halt"
            } else {
                "first install during a turn"
            });
            self.want(number, good.index);
        }
    }

    /// Carries out the steps of a trial until its command runs, or until it ends.
    fn continue_trial(
        &mut self,
        number: usize,
        mut trial: Box<Trial>,
        fault: Option<Fault>,
    ) -> Result<(), String> {
        let now = self.instant();
        let host = &mut self.hosts[number];

        while fault.is_none() {
            let facts = host.to_facts();
            match host.deployer.advance(&mut trial, &facts) {
                None => break,
                Some(Step::Stage) => trial.findings.has_changes = true,
                Some(Step::Replace) => {
                    host.files = Some(host.wanted);
                    host.is_command_pending = true;
                }
                Some(Step::Restore) => host.files = host.good,
                Some(Step::Commit | Step::CommitRollback) => {
                    host.good = host.files;
                    host.is_command_pending = false;
                }
                Some(Step::Activate) => {
                    let fails = match host.files {
                        Some(index) => self.note_load(number, index)?,
                        None => false,
                    };
                    self.hosts[number].trial = Some((trial, self.now + ACTIVATION_TIME, fails));
                    return Ok(());
                }
                Some(_) => {}
            }
        }

        let (facts, wanted) = (host.to_facts(), host.wanted);
        host.deployer
            .finish(&trial, fault.map_or(Ok(()), Err), &facts, now);
        self.want(number, wanted);
        Ok(())
    }

    fn send(&mut self, number: usize, request: Request) -> Result<Response, &'static str> {
        if self.hosts[number].presence != Presence::Up {
            return Err("no cluster");
        }

        let mut response = self.decide(Some(Change::Step {
            group: group(),
            host: name(number),
            instance: None,
            origin: Some(StepOrigin {
                trust: StepTrust::Open,
                ..StepOrigin::default()
            }),
            request,
        }));
        if response.verdict != Verdict::Outdated {
            response.queue_status = Some(self.read_status(number));
        }
        Ok(response)
    }

    fn read_status(&self, number: usize) -> QueueStatus {
        let member = self.records.view(&|_| Vec::new());
        member.queue_status(&name(number), &group())
    }
}
