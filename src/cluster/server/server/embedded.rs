//! A single-member cluster that listens on no ports. The discovery service runs it in-process to
//! store its data.

use std::sync::Arc;

use oxetcd_lifecycle::bootstrap::{self, Started};
use oxetcd_lifecycle::membership::PeerAccess;
use oxetcd_replication::consensus::Handle;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::net::RuntimeThread;

use super::member::{Member, MemberEvent};
use crate::http::Endpoint;

/// Placeholder client and peer URLs for the member's record in the store. No client sees them.
const URLS: (&str, &str) = ("http://127.0.0.1:4001", "http://127.0.0.1:7001");

/// An in-process member that listens on no ports.
pub(crate) struct Embedded {
    member: Member,
    _thread: RuntimeThread,
}

impl Embedded {
    /// Opens the data directory, or creates a new cluster in it. Returns once the stored data has been applied.
    ///
    /// # Errors
    ///
    /// The errors of [`bootstrap::start_host`], or [`Failure::Directory`] if the data directory belongs to a standby.
    pub(crate) async fn start(config: &MemberConfig) -> Result<Self, Failure> {
        let thread = RuntimeThread::start("peers")
            .map_err(|error| format!("cannot start a thread: {error}"))?;

        // Clear the peer port, so that the bootstrap does not listen for other members.
        let config = &mut config.clone();
        config.peer.advertised.port = 0;
        let urls = (URLS.0.to_owned(), URLS.1.to_owned());
        let access = PeerAccess::without_files()
            .map_err(|error| Failure::Other(format!("TLS between members: {error}")))?;

        let Started::Member(prepared) =
            bootstrap::start_host(config, urls, &access, None, &[]).await?
        else {
            return Err(Failure::Directory(format!(
                "{} belongs to a standby: choose another directory",
                config.data_dir.display()
            )));
        };

        let member = Member::start(
            config,
            &Arc::default(),
            *prepared,
            &thread,
            &access,
            None,
            None,
        )?;
        let mut embedded = Self {
            member,
            _thread: thread,
        };
        embedded.wait().await?;
        Ok(embedded)
    }

    pub(crate) fn handle(&self) -> Handle {
        self.member.handle()
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.member.client_endpoint()
    }

    /// Waits until the member is ready. If called again after that, waits until the member fails.
    ///
    /// # Errors
    ///
    /// - [`Failure::Other`]: the member failed, or was removed from its own cluster.
    /// - `Failure::Directory`: the member's data is damaged.
    pub(crate) async fn wait(&mut self) -> Result<(), Failure> {
        match self.member.next_event().await? {
            MemberEvent::Ready => Ok(()),
            MemberEvent::Removed => Err("the member was removed from its own cluster".into()),
            MemberEvent::Damaged(damage) => Err(Failure::Directory(damage)),
            MemberEvent::Superseded(surrender) => Err(Failure::Other(surrender.reason)),
        }
    }

    /// Signals the member's watches to end.
    pub(crate) fn end_requests(&self) {
        self.member.end_requests();
    }

    /// Stops the member and waits for it to finish.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the member had already failed.
    pub(crate) async fn stop(self) -> Result<(), Failure> {
        self.member.stop().await
    }
}
