//! Gives up an unused cluster of one member, and joins another cluster in the same process.

use tokio::sync::watch;
use tracing::info;

use oxetcd_lifecycle::bootstrap::{self, Started};
use oxetcd_replication::transport::reset_port;
use oxetcd_system::host::Failure;

use super::other_clusters::Surrender;
use super::port_setup::connection_policy;
use super::{Condition, Role, Server, monitoring, tls};
use crate::http::{self, Endpoint};

impl Server {
    /// Stops the member, and plans the start again. That plan sets the data aside only if it is still unused, so a write
    /// that has arrived in the last moment is not lost.
    pub(super) async fn rejoin(&mut self, surrender: Surrender) -> Result<(), Failure> {
        let Surrender { reason, departed } = surrender;
        if self.takeover.is_some() {
            // A takeover from etcd has its own start, which runs before the ports are set up.
            return Err(Failure::Other(format!(
                "{reason}: stopping this empty cluster; the next start joins the other"
            )));
        }
        let (Role::Member(mut member) | Role::Joining(mut member, _)) =
            std::mem::replace(&mut self.role, Role::None)
        else {
            return Ok(());
        };

        info!("{reason}: giving up this empty cluster, and joining the other");
        self.show_start()?;
        if let Some(registering) = self.registering.take() {
            registering.abort();
        }
        member.end_requests();
        member.stop_driver().await?;
        let (directory, identity, _) = member.into_remains();
        // Unlock the directory, because the start opens it again.
        drop(directory);

        // `-force` has acted at the first start. Now it would set the data aside even if a client has used it.
        self.config.force = false;
        let urls = (identity.client_url, identity.peer_url);
        let tokens = tls::token_directory(&self.config)?;
        let starting = bootstrap::start_host(
            &self.config,
            urls,
            &self.tls.access,
            tokens.as_ref(),
            &departed,
        );
        let started = starting.await?;
        self.registering = tokens.map(|tokens| {
            let (spec, id) = started.spec();
            tokio::spawn(async move { tokens.keep_registered(&spec, id).await })
        });

        match started {
            Started::Standby(prepared) => self.stand_by(prepared),
            Started::Member(prepared) => {
                let member = self.start_member(*prepared)?;
                self.peer.show(member.peer_endpoint())?;
                self.role = Role::Member(Box::new(member));
                Ok(())
            }
        }
    }

    /// Makes the open ports respond as those of a host that has no cluster yet.
    fn show_start(&mut self) -> Result<(), Failure> {
        let (stop, stopped) = watch::channel(false);
        let policy = connection_policy(&self.config, &self.metrics, stopped);

        reset_port(&self.tls.access.port);
        self.peer.show(Endpoint::joining(policy.clone()))?;
        let before = self.condition.send_replace(Condition::Starting);
        // Do not open the client port of a server that has never served.
        if !matches!(before, Condition::Starting) {
            self.client.show(Endpoint::joining(policy.clone()))?;
        }
        monitoring::show(&mut self.monitoring, http::starting(policy))?;

        self.rejoining = Some(stop);
        Ok(())
    }
}
