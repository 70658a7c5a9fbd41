//! The trace that `OXETCD_SEED` prints.

use std::fmt;

use oxetcd_fleet::rollout::{Change, FleetRequest, Response, RolloutStep};

use super::super::replica::Replica;
use super::World;
use super::cluster::Message;

impl World {
    pub(super) fn trace(&self, event: fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{}.{} {event}", self.now / 1000, self.now % 1000 / 100);
        }
    }

    pub(super) fn trace_setup(&self) {
        for deployment in &self.deployments {
            self.trace(format_args!("{deployment:?}"));
        }
        for id in self.hosts[0].instances.clone() {
            self.trace(format_args!("{:?}", self.instances[id].announcer));
        }

        self.trace(format_args!(
            "{} hosts, reload time {} ms",
            self.hosts.len(),
            self.balancer.reload_time
        ));
    }

    pub(super) fn trace_response(&self, message: &Message, response: &Response) {
        if !self.is_traced {
            return;
        }

        let request =
            describe_step(&message.request).unwrap_or_else(|| format!("{:?}", message.request));
        match &response.blocker {
            Some(blocker) => self.trace(format_args!("{request}: {}", blocker.reason)),
            None => self.trace(format_args!("{request}: {:?}", response.verdict)),
        }
    }

    /// Prints the judgements that differ in the new records.
    pub(super) fn trace_records(&self, new: &Replica) {
        if !self.is_traced {
            return;
        }

        let old = list_judgements(&self.cluster.replica);
        for line in list_judgements(new)
            .iter()
            .filter(|line| !old.contains(line))
        {
            self.trace(format_args!("  = {line}"));
        }
    }
}

fn describe_step(request: &FleetRequest) -> Option<String> {
    let FleetRequest::Change(change) = request else {
        return None;
    };
    let Change::Step {
        group,
        host,
        request,
        ..
    } = &**change
    else {
        return None;
    };

    let step = match &request.step {
        RolloutStep::Applied { .. } => "applied".to_owned(),
        RolloutStep::Ask { condition, .. } => format!("asks ({condition:?})"),
        RolloutStep::Failed { phase, .. } => phase.name().to_owned(),
        RolloutStep::Unable { .. } | RolloutStep::Leave => "gives up".to_owned(),
    };
    Some(format!(
        "{host}/{} {step} {}",
        group.hook,
        request.step.view()?.content
    ))
}

fn list_judgements(replica: &Replica) -> Vec<String> {
    let overview = replica.view(&|_| Vec::new()).overview();
    let mut lines = Vec::new();

    for instance in overview.instances {
        let remark = if instance.is_redundant {
            ""
        } else {
            ", not redundant"
        };
        lines.push(format!("{} {}{remark}", instance.key, instance.health));
    }
    for rollout in overview.rollouts {
        let hook = rollout.group.hook;
        lines.push(format!(
            "{hook} halt: {:?}",
            rollout
                .halt
                .map(|halt| (halt.host, halt.state, halt.reason))
        ));
        for host in rollout.hosts {
            let fault = host
                .set_aside
                .or(host.service_fault.map(|fault| fault.reason));
            lines.push(format!("{}/{hook} fault: {fault:?}", host.name));
        }
    }
    lines
}
