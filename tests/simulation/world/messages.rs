//! Delivery of messages.

use oxetcd_replication::consensus::message::LeaseMessage;

use super::*;

impl World {
    pub(super) fn send(&mut self, from: usize, mut message: Message) {
        self.trace_message(&message);
        if let Some(bug) = self.host_bug {
            bug.send(&mut message);
        }
        if let Some(running) = &self.hosts[from].running {
            let said = self
                .promises
                .check_sent(from, &message, &running.expected_log);
            self.record(said);
        }
        let to = Host::number_of(message.to);
        let is_snapshot =
            matches!(&message.body, Body::Raft(raft) if raft.kind == RaftKind::Snapshot);
        let body = if is_snapshot {
            self.hosts[from].snapshot_body(&message)
        } else {
            None
        };
        let mut deliveries = self.network.deliveries(from, to, &mut self.random);
        if is_snapshot && body.is_none() {
            deliveries = [None, None];
        }
        if deliveries[0].is_none() {
            self.undelivered(from, &message, is_snapshot);
        }
        for delay in deliveries.into_iter().flatten() {
            let event = SimEvent::Deliver {
                to,
                message: message.clone(),
                body: body.clone(),
            };
            self.schedule(delay, event);
        }
    }

    /// Drop a message; its sender may be told.
    pub(super) fn undelivered(&mut self, from: usize, message: &Message, is_snapshot: bool) {
        if is_snapshot {
            self.hosts[from].send_input(DriverInput::SnapshotSent(message.to, false));
        } else if self.random.permille(100) {
            self.hosts[from].send_input(DriverInput::Unreachable(message.to));
        }
    }

    pub(super) fn deliver(&mut self, to: usize, mut message: Message, body: Option<Bytes>) {
        let from = Host::number_of(message.from);
        if self.hosts[to].paused {
            self.postponed.push((to, message, body));
            return;
        }
        if self.hosts[to].running.is_none() {
            self.undelivered(from, &message, body.is_some());
            return;
        }
        if let Some(bug) = self.host_bug
            && self.reference.store().is_removed(message.from)
        {
            let mut members = self.reference.store().members().map(|member| member.id);
            if let Some(other) = members.find(|id| *id != message.to) {
                bug.receive_from_removed(&mut message, other);
            }
        }
        let Some(mut body) = body else {
            self.hosts[to].send_input(DriverInput::Message(message, None));
            self.wake(to);
            return;
        };
        if let Some(bug) = self.host_bug {
            body = bug.store_snapshot(&mut self.hosts[to].first_snapshot, body);
        }
        let (ok, progress) = self.hosts[to].receive_snapshot(message, &body, &mut self.random);
        self.handle_progress(to, progress);
        self.wake(to);
        self.hosts[from].send_input(DriverInput::SnapshotSent(Host::id(to), ok));
        self.wake(from);
    }

    pub(super) fn trace_message(&mut self, message: &Message) {
        self.trace.add(message.from.get() << 32 | message.to.get());
        match &message.body {
            Body::Raft(raft) => {
                let kind = raft.kind as u64;
                let clock = raft.clock.map_or(0, |clock| clock.as_nanos());
                for word in [
                    kind,
                    raft.term,
                    raft.index,
                    raft.commit,
                    raft.entries.len() as u64,
                    clock,
                ] {
                    self.trace.add(word);
                }
            }
            Body::Forward(forwarded) => {
                forwarded
                    .iter()
                    .for_each(|forwarded| self.trace.add(forwarded.id.sequence));
            }
            Body::StoreHash { index, hash } => self.trace.add(index ^ hash),
            Body::Leases(LeaseMessage::Queries(_, queries)) => {
                (queries.iter()).for_each(|query| self.trace.add(query.number));
            }
            Body::Leases(LeaseMessage::Responses(responses)) => {
                (responses.iter()).for_each(|response| self.trace.add(response.number));
            }
        }
    }
}
