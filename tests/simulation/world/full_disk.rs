//! A leader whose disk is full.

use oxetcd_replication::consensus::DiskStatus;

use super::*;

/// A log that became shorter has reserves, with which the disk is not full for the member.
const NOTICED_WITHIN: Duration = Duration::from_secs(2);

impl World {
    /// Fill the disk of the leader while clients write. Returns how long it leads after it noticed; none if it does not
    /// notice, or is the only member.
    ///
    /// # Errors
    ///
    /// If a property is violated, or if it still leads after `time_limit`.
    pub fn lead_on_full_disk(mut self, time_limit: Duration) -> Result<Option<Duration>, String> {
        if self.hosts.len() == 1 {
            return Ok(None);
        }
        (0..self.hosts.len()).for_each(|member| self.start(member));
        for client in 0..CLIENTS {
            self.schedule(Duration::from_millis(1), SimEvent::ClientRequest { client });
        }
        self.run_for(Duration::from_millis(500))?;
        let leads = |host: &Host| host.running.as_ref().is_some_and(|r| r.core.leads());
        let leader = self.hosts.iter().position(leads).ok_or("no leader")?;
        self.hosts[leader].disk.fill(true);
        let is_full = |host: &Host| {
            let running = host.running.as_ref();
            running.is_some_and(|r| r.view().raft_status.disk == DiskStatus::Full)
        };
        let filled = self.now;
        while !is_full(&self.hosts[leader]) {
            self.step()?;
            if self.now > filled + NOTICED_WITHIN {
                return Ok(None);
            }
        }
        let noticed = self.now;
        while leads(&self.hosts[leader]) {
            self.step()?;
            if self.now > noticed + time_limit {
                return Err(format!("{leader} leads {time_limit:?} with a full disk"));
            }
        }
        Ok(Some(self.now - noticed))
    }
}
