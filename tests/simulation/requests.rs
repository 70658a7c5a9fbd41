//! Requests of clients to a member, and its state as they see it.

use std::sync::RwLockReadGuard;

use oxetcd_base::access::Principal;
use oxetcd_base::cluster::Refusal;
use oxetcd_replication::consensus::input::{DriverRequest, Write};
use oxetcd_replication::consensus::message::{LeaseRequest, LeaseResponse};
use oxetcd_replication::consensus::{
    AppliedState, ClusterChange, DriverInput, Refused, Responder, StartedWatch, V2Written,
    V3Written,
};
use oxetcd_store::mvcc::{self, LeaseId, Operation, Renewals};
use oxetcd_store::{Command, Interest, Listing, Path, codec};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::host::{Host, Running};

impl Host {
    /// Send a write; the answer comes later. None if the member is down or its queue is full.
    pub fn write(
        &mut self,
        command: Command,
    ) -> Option<oneshot::Receiver<Result<V2Written, Refused>>> {
        self.send_request(|answer, permit| {
            let command = codec::encode_command(&command);
            DriverRequest::Write(Write::new(command, Responder::V2(answer), permit))
        })
    }

    /// Send a v3 write, likewise.
    pub fn write_v3(
        &mut self,
        operation: &Operation,
    ) -> Option<oneshot::Receiver<Result<V3Written, Refused>>> {
        self.send_request(|answer, permit| {
            let command = mvcc::encode(&Principal::Root, operation);
            DriverRequest::Write(Write::new(command, Responder::V3(answer), permit))
        })
    }

    /// Send a renewal for which the leader writes no entry.
    pub fn renew(
        &mut self,
        id: LeaseId,
    ) -> Option<oneshot::Receiver<Result<LeaseResponse, Refused>>> {
        let request = LeaseRequest::Renew(Renewals {
            caller: Principal::Root,
            leases: vec![id],
        });
        self.send_request(|answer, _| DriverRequest::Leases(request, answer))
    }

    /// Send a linearizable read.
    pub fn barrier(&mut self) -> Option<oneshot::Receiver<Result<(), Refused>>> {
        self.send_request(|answer, _| DriverRequest::Barrier(answer))
    }

    /// Send a watch from an index, or for the next event.
    pub fn watch(
        &mut self,
        interest: Interest,
        stream: bool,
        since: Option<u64>,
    ) -> Option<oneshot::Receiver<StartedWatch>> {
        self.send_request(|answer, _| DriverRequest::Watch {
            interest,
            stream,
            since,
            response: answer,
        })
    }

    fn send_request<T>(
        &mut self,
        request: impl FnOnce(oneshot::Sender<T>, OwnedSemaphorePermit) -> DriverRequest,
    ) -> Option<oneshot::Receiver<T>> {
        let running = self.running.as_mut().filter(|running| running.serves())?;
        let permit = running.permits.clone().try_acquire_owned().ok()?;
        let (answer, answered) = oneshot::channel();
        running
            .reports
            .send(DriverInput::Requests(vec![request(answer, permit)]))
            .ok()?;
        Some(answered)
    }

    /// Send a membership change.
    pub fn change(
        &mut self,
        change: ClusterChange,
    ) -> Option<oneshot::Receiver<Result<(), Refusal>>> {
        let running = self.running.as_mut()?;
        let (answer, answered) = oneshot::channel();
        let request = DriverRequest::Change {
            change,
            response: answer,
        };
        running
            .reports
            .send(DriverInput::Requests(vec![request]))
            .ok()?;
        Some(answered)
    }

    /// Read a key from the local store, with the index of the last applied entry. None if the member is down or
    /// paused.
    pub fn read(&self, path: &Path) -> Option<(u64, Option<Listing>)> {
        let running = self.running.as_ref().filter(|_| !self.paused)?;
        if !running.serves() {
            return None;
        }
        let view = running.view();
        let found = view.store.get(path).ok();
        Some((
            view.raft_index,
            found.map(|found| found.listing(true, view.store.clock())),
        ))
    }

    /// Index of the last applied entry.
    pub fn applied(&self) -> Option<u64> {
        self.running
            .as_ref()
            .map(|running| running.core.applied_index())
    }

    /// Describe the state of the host, for messages.
    pub fn describe(&self) -> String {
        let Some(running) = &self.running else {
            return format!("{} is down, {:?}", self.number, self.member_state);
        };
        let core = &running.core;
        let paused = if self.paused { ", paused" } else { "" };
        let role = if core.leads() { "leader" } else { "follower" };
        format!(
            "{}: {role} in term {}, applied {}{paused}",
            self.number,
            core.term(),
            core.applied_index()
        )
    }
}

impl Running {
    /// Whether it serves clients: a joining member does not before its first snapshot.
    fn serves(&self) -> bool {
        self.core.applied_index() > 0
    }

    /// The applied state that all tasks read.
    pub fn view(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.view.read().expect("one thread")
    }
}
