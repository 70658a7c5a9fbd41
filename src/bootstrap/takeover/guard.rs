//! The watch for an etcd that regains its quorum while the switch is incomplete.
//!
//! If three of five hosts have switched, two of them are a quorum here. When the third goes back, etcd has one too.

use std::time::Duration;

use tokio::time::sleep;

use super::election::State;
use super::survey::Survey;
use crate::consensus::Handle;
use crate::host::Failure;
use crate::net::tls::Connector;

/// The time between two checks: less than etcd takes to start and to elect a leader.
const INTERVAL: Duration = Duration::from_millis(500);

/// The smallest number of voters at which both programs can have a quorum.
const VOTERS_MIN: usize = 5;

/// The check of one member.
pub(crate) struct Guard {
    pub(super) own: State,
    pub(super) tls: Connector,
    pub(super) handle: Handle,
}

impl Guard {
    /// Asks the other hosts once, unless all of etcd's voters have joined.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: a majority of them runs etcd.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        let is_incomplete = {
            let store = &self.handle.applied().store;
            let mut permits = store.join_permits();
            permits.any(|permit| self.own.has_voter(permit.id.get()))
        };
        if !is_incomplete || self.own.voters().count() < VOTERS_MIN {
            return Ok(());
        }
        let survey = Survey::default().repeat(&self.tls, &self.own, &[]).await;
        match survey.describe_etcd_quorum(&self.own) {
            None => Ok(()),
            Some(quorum) => Err(Failure::Other(format!(
                "{quorum}, so this member does not serve: install oxetcd there again, or go back to etcd on all hosts"
            ))),
        }
    }

    /// Repeats the check until it fails.
    pub(crate) async fn run(self) -> Failure {
        if self.own.voters().count() < VOTERS_MIN {
            return std::future::pending().await;
        }
        loop {
            sleep(INTERVAL).await;
            if let Err(failure) = self.check().await {
                return failure;
            }
        }
    }
}
