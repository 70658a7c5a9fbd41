//! Carries out `etcdctl restart` for a hook that takes no turns. A hook with turns learns of a restart from its rollout.

use oxetcd_fleet::report::restarts::RestartLog;
use oxetcd_fleet::rollout::Group;
use oxetcd_rollout::host::deployer::Trial;
use oxetcd_rollout::host::{Status, TrialOutcome};

use super::Executor;

impl Executor {
    /// Tells the cluster whether this version of the hook follows orders.
    pub(super) fn offer_restarts(&self) {
        let has_command = !self.applier.plan.spec.words.is_empty();
        let takes_turns = self.turn.registration.is_some();

        self.update(|status| {
            let mut log: RestartLog = status.restarts.take().unwrap_or_default();
            log.has_command = has_command;
            status.restarts = (!takes_turns).then_some(log);
        });
    }

    /// Passes the next order to the deployer, unless the hook is still busy with one.
    pub(super) fn take_order(&mut self) {
        while self.order.is_none()
            && let Some(id) = self.find_new_order()
        {
            if self.deployer.evidence().restarted == Some(id.to_string()) {
                // The previous hook service has carried this order out, but has ended before it could report that.
                self.report_order(id, None);
            } else if let Status::RolledBack(reason) | Status::Rejected(reason) =
                self.deployer.status()
            {
                // Running the command would try the bad values again, on all hosts at once.
                let cause = format!("the hook has not applied the present keys: {reason}");
                self.report_order(id, Some(cause));
            } else {
                self.print("running the command again, because of etcdctl restart");
                self.order = Some(id);
                self.deployer.order_restart(id.to_string());
            }
        }
    }

    /// Reports the result of the present order, if `trial` has carried it out.
    pub(super) fn end_order(&mut self, trial: &Trial, outcome: &TrialOutcome) {
        let (Some(id), Some(_)) = (self.order, &trial.terms.restart) else {
            return;
        };
        let failure = match outcome {
            TrialOutcome::Passed => None,
            TrialOutcome::Untouched(cause)
            | TrialOutcome::Unable(cause)
            | TrialOutcome::Failed(cause) => Some(cause.clone()),
            TrialOutcome::Superseded | TrialOutcome::Postponed(_) => return,
        };

        self.order = None;
        self.deployer.end_ordered_restart();
        self.report_order(id, failure);
    }

    fn find_new_order(&self) -> Option<u64> {
        let orders = self.orders.borrow();
        if orders.is_empty() {
            return None;
        }

        let plan = &self.applier.plan;
        let keys = plan.list_watched_keys();
        let group = Group::new(plan.subject.api, keys.first()?, &plan.name);
        let log = self.update(|status| status.restarts.clone())?;

        let mut own = orders.iter().filter(|order| order.is_for(&group));
        let new = own.find(|order| log.has_command && log.find_result(order.id).is_none());
        new.map(|order| order.id)
    }

    fn report_order(&self, id: u64, failure: Option<String>) {
        self.update(|status| {
            if let Some(log) = &mut status.restarts {
                log.add_result(id, failure);
            }
        });
        self.notify.report_soon();
    }
}
