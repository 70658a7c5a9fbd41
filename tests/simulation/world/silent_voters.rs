//! Voters that are down for longer than `removeDelay`.

use oxetcd_base::cluster::{JoinRequest, Settings};
use oxetcd_replication::consensus::ClusterChange;

use super::*;
use crate::bootstrap::create_empty_disk;

const REMOVE_DELAY: Duration = Duration::from_secs(2);

impl World {
    /// Stops as many voters as the quorum allows, and then lets one new host join for each.
    ///
    /// # Errors
    ///
    /// If a property is violated, the cluster ever has fewer voters than at first, or a dead one stays in the end.
    pub fn replace_silent_voters(mut self, is_full: bool) -> Result<(), String> {
        let size = self.hosts.len();
        (0..size).for_each(|member| self.start(member));
        self.run_for(RESTART_MAX)?;
        let active_size = if is_full { size } else { 9 };
        let settings = Settings::new(active_size as u64, REMOVE_DELAY, REMOVE_DELAY);
        self.commit(ClusterChange::Configure(settings))?;

        let first = self.random.index(size);
        let dead = Vec::from_iter((first..first + size / 2).map(|member| member % size));
        for member in &dead {
            self.terminate(*member, true, false);
        }
        self.keep_voters(size)?;

        for _ in &dead {
            let number = self.hosts.len();
            let host = Host::new(number, self.reference.limits(), &mut self.random);
            create_empty_disk(&host.disk);
            let request = JoinRequest {
                member: host.member(),
                cluster: Some(Host::cluster()),
            };
            self.hosts.push(host);
            self.commit(ClusterChange::Join(request))?;
            self.start(number);
            self.keep_voters(size)?;
        }

        let (voters, _) = self.reference.configuration();
        let is_voter = |member: &usize| voters.contains(&Host::id(*member).get());
        if voters.len() != size || dead.iter().any(is_voter) {
            return Err(format!(
                "the voters are {voters:?} after {dead:?} were replaced"
            ));
        }
        Ok(())
    }

    /// Runs until every removal is long due, and checks that `size` voters remain all the time.
    fn keep_voters(&mut self, size: usize) -> Result<(), String> {
        let end = self.now + 3 * REMOVE_DELAY;
        while self.now < end {
            self.step()?;
            let (voters, _) = self.reference.configuration();
            if voters.len() < size {
                return Err(format!("at {:?}: only {voters:?} vote", self.now));
            }
        }
        Ok(())
    }

    fn commit(&mut self, change: ClusterChange) -> Result<(), String> {
        let leader = self.find_leader()?;
        let mut response = self.hosts[leader]
            .change(change)
            .ok_or("the leader is down")?;
        self.wake(leader);
        self.run_for(RESTART_MAX)?;
        match response.try_recv() {
            Ok(Ok(())) => Ok(()),
            other => Err(format!("the change ended with {other:?}")),
        }
    }
}
