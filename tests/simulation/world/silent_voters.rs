//! The replacement of voters that are lost, while clients write.

use oxetcd_base::cluster::quorum::majority;
use oxetcd_base::cluster::{JoinRequest, Settings};
use oxetcd_replication::consensus::ClusterChange;

use super::*;
use crate::bootstrap::create_empty_disk;

/// The silence after which a voter is lost, in the runs that shorten it.
const REMOVE_DELAY: Duration = Duration::from_secs(2);

/// The time between two requests of a host that wants to join.
const JOIN_INTERVAL: Duration = Duration::from_millis(100);

/// The circumstances of one replacement.
#[derive(Clone, Copy, Debug)]
pub struct Replacement {
    /// Whether `activeSize` leaves no free seat, so that the new host waits as a standby.
    pub is_full: bool,
    /// Whether the new host asks to join before the old one falls silent.
    pub is_new_first: bool,
    /// Whether the old host is cut off, and keeps running.
    pub is_partition: bool,
    /// Whether the old host returns at about the time at which it is replaced.
    pub returns: bool,
}

impl World {
    /// Returns whether the cluster has a quorum without one of its members.
    pub fn survives_a_loss(&self) -> bool {
        self.hosts.len() >= 3
    }

    /// Replaces a random voter by a host with a new name.
    ///
    /// # Errors
    ///
    /// If a property is violated, the quorum ever depends on the new host, or the seats are wrong in the end.
    pub fn replace_voter(mut self, plan: Replacement) -> Result<(), String> {
        let size = self.hosts.len();
        let active_size = if plan.is_full { size } else { 9 };
        self.begin(Settings::new(
            active_size as u64,
            REMOVE_DELAY,
            REMOVE_DELAY,
        ))?;
        for client in 0..2 {
            self.schedule(Duration::ZERO, SimEvent::ClientRequest { client });
        }

        let (old, new) = (self.random.index(size), self.add_newcomer());
        if plan.is_new_first {
            self.ask_to_join(new)?;
            self.run_for(RESTART_MAX)?;
        }
        let had_vote = self.is_voter(new);

        let fault = if plan.is_partition {
            Fault::Isolate(old)
        } else {
            Fault::Kill(old)
        };
        self.inflict(fault);
        let lost_at = self.now;
        let absence = if plan.returns {
            self.random.micros(1_500_000, 4_000_000)
        } else {
            3 * REMOVE_DELAY
        };

        // Let the others notice the silence. Until then, a new host is an ordinary addition.
        self.run_for(RESTART_MAX)?;
        while self.now < lost_at + absence {
            self.ask_to_join(new)?;
            let voters = self.reference.configuration().0.len();
            if !had_vote && size - 1 < majority(voters) {
                return Err(format!("at {:?}: the quorum needs the new host", self.now));
            }
            if !self.is_voter(old) && self.now < lost_at + REMOVE_DELAY - JOIN_INTERVAL {
                return Err(format!("at {:?}: the voter has yielded early", self.now));
            }
        }

        if !plan.returns && (self.is_voter(old) || !self.is_voter(new)) {
            return Err("the new host has not replaced the old one".to_owned());
        }
        self.repair(fault);
        self.recover()?;

        let voters = self.reference.configuration().0.len();
        let is_added = self.is_voter(old) && self.is_voter(new) && !plan.is_full;
        if voters != size + usize::from(is_added) {
            return Err(format!("{voters} voters remain of {size}"));
        }
        Ok(())
    }

    /// Stops a voter under the default settings, and lets a new host join after `delay`. Returns how long that voter has kept its seat.
    ///
    /// # Errors
    ///
    /// If a property is violated, or the voter keeps its seat for five minutes.
    pub fn measure_replacement(mut self, delay: Duration) -> Result<Duration, String> {
        self.begin(Settings::default())?;
        let old = (self.find_leader()? + 1) % self.hosts.len();
        let new = self.add_newcomer();

        let lost_at = self.now;
        self.terminate(old, true, false);
        self.run_for(delay)?;
        while self.is_voter(old) {
            self.ask_to_join(new)?;
            if self.now > lost_at + Duration::from_secs(300) {
                return Err("the voter keeps its seat".to_owned());
            }
        }
        Ok(self.now - lost_at)
    }

    fn begin(&mut self, settings: Settings) -> Result<(), String> {
        (0..self.hosts.len()).for_each(|member| self.start(member));
        self.run_for(RESTART_MAX)?;
        let is_done = self.request(ClusterChange::Configure(settings))?;
        is_done.ok_or("the settings were refused".to_owned())
    }

    fn add_newcomer(&mut self) -> usize {
        let number = self.hosts.len();
        let mut host = Host::new(number, self.reference.limits(), &mut self.random);
        host.member_state = MemberState::NotYet;
        create_empty_disk(&host.disk);
        self.hosts.push(host);
        number
    }

    /// Runs for `JOIN_INTERVAL`, in which a host asks to join unless it has done so.
    fn ask_to_join(&mut self, number: usize) -> Result<(), String> {
        if self.hosts[number].member_state != MemberState::NotYet {
            return self.run_for(JOIN_INTERVAL);
        }

        let request = JoinRequest {
            member: self.hosts[number].member(),
            cluster: Some(Host::cluster()),
        };
        self.request(ClusterChange::Join(request))?;
        if self.reference.store().member(Host::id(number)).is_some() {
            self.hosts[number].member_state = MemberState::Member;
            self.start(number);
        }
        Ok(())
    }

    /// Sends a change to the leader of the highest term, and returns whether it has succeeded after `JOIN_INTERVAL`.
    fn request(&mut self, change: ClusterChange) -> Result<bool, String> {
        let (_, &leader) = self.leaders.last_key_value().ok_or("no leader")?;
        let response = self.hosts[leader].change(change);
        self.wake(leader);
        self.run_for(JOIN_INTERVAL)?;
        Ok(response.is_some_and(|mut response| matches!(response.try_recv(), Ok(Ok(())))))
    }

    fn is_voter(&self, member: usize) -> bool {
        let (voters, _) = self.reference.configuration();
        voters.contains(&Host::id(member).get())
    }
}
