//! Progress on slow links, with timeouts that match them.

use oxetcd_replication::consensus::Refused;
use tokio::sync::oneshot;

use super::*;

/// Time that a request may take besides its round trips: syncs and batching.
const SLACK: Duration = Duration::from_millis(5);

impl World {
    /// Runs clients over links with this round-trip time, through a leadership transfer and a crash of the leader.
    ///
    /// # Errors
    ///
    /// If a property is violated, or a request takes more round trips than the protocol needs.
    pub fn run_on_slow_links(mut self, round_trip: Duration) -> Result<(), String> {
        let election = 10 * round_trip;
        self.network.latency = Some(round_trip / 2);
        for member in 0..self.hosts.len() {
            self.hosts[member].timing = (round_trip, election);
            self.start(member);
        }
        self.run_for(5 * election)?;
        for client in 0..CLIENTS {
            self.schedule(Duration::ZERO, SimEvent::ClientRequest { client });
        }
        let first = self.check_progress(round_trip)?;
        if self.hosts.len() == 1 {
            return Ok(());
        }
        self.hosts[first].send_input(DriverInput::TransferLeadership);
        self.wake(first);
        self.run_for(3 * round_trip)?;
        let second = self.find_leader()?;
        if second == first {
            return Err("leadership was not transferred".to_owned());
        }
        self.run_for(election)?;
        self.check_progress(round_trip)?;
        self.terminate(second, true, false);
        let read = self.hosts[first].barrier();
        self.expect_response("a read during an election", first, read, 5 * election)
    }

    /// Checks that requests take one round trip at the leader and at most two elsewhere. Returns the leader.
    fn check_progress(&mut self, round_trip: Duration) -> Result<usize, String> {
        let leader = self.find_leader()?;
        for member in 0..self.hosts.len() {
            let limit = round_trip * if member == leader { 1 } else { 2 } + SLACK;
            // Out of step with the requests of the clients.
            self.run_for(round_trip / 3)?;
            let read = self.hosts[member].barrier();
            self.expect_response("a read", member, read, limit)?;
            let write = self.hosts[member].write(Command::Delete {
                path: client::last_key(),
                directory: false,
                recursive: false,
            });
            self.expect_response("a write", member, write, limit)?;
        }
        Ok(leader)
    }

    pub(super) fn find_leader(&self) -> Result<usize, &'static str> {
        let leads = |host: &Host| host.running.as_ref().is_some_and(|r| r.core.leads());
        self.hosts.iter().position(leads).ok_or("no leader")
    }

    fn expect_response<T>(
        &mut self,
        what: &str,
        member: usize,
        response: Option<oneshot::Receiver<Result<T, Refused>>>,
        limit: Duration,
    ) -> Result<(), String> {
        let mut response = response.ok_or(format!("{member} does not accept {what}"))?;
        let deadline = self.now + limit;
        self.wake(member);
        while self.now <= deadline {
            match response.try_recv() {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(refused)) => return Err(format!("{what} at {member}: {refused:?}")),
                Err(_) => self.step()?,
            }
        }
        Err(format!(
            "at {deadline:?}: {what} at {member} takes over {limit:?}"
        ))
    }
}
