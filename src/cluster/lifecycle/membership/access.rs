//! The TLS settings and proofs of this host for links to members.

use std::sync::Arc;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::cluster::{ClusterId, MemberSpec};
use oxetcd_replication::transport::{Local, PeerPort};
use oxetcd_replication::wal::{Credentials, DataDir, Identity, StorageError};
use oxetcd_system::net::links::LinkTls;
use oxetcd_system::net::tls::{Connector, Error};

use super::secrets::Secrets;

/// The TLS settings and proofs of this host for links to members. Clones share their state.
#[derive(Clone)]
pub struct PeerAccess {
    /// Its own peer port, and the TLS of its links.
    pub port: Arc<PeerPort>,
    /// The TLS for endpoints of peers whose URL is `https`.
    pub pages: Connector,
    /// The secrets in its file.
    pub secrets: Secrets,
    /// The secret of its discovery token, if that can be kept secret.
    pub token: Option<Secret>,
    /// The memory that must hold the store if this host joins, in bytes. None if it is unknown, or if the host has no quota.
    pub memory: Option<u64>,
}

impl PeerAccess {
    /// Creates the settings of a host without certificate and secret files.
    ///
    /// # Errors
    ///
    /// [`Error::Library`]: no certificate can be made.
    pub fn without_files() -> Result<Self, Error> {
        Ok(Self {
            port: PeerPort::new(LinkTls::open(None)?),
            pages: Connector::default(),
            secrets: Secrets::default(),
            token: None,
            memory: None,
        })
    }

    /// Returns the secrets that this host can show.
    pub(crate) fn known_secrets(&self) -> Vec<Secret> {
        let secrets = self.secrets.current().into_iter();
        secrets.chain(self.token.clone()).collect()
    }

    /// Returns the identity of the member in `directory`, for links.
    ///
    /// # Errors
    ///
    /// [`StorageError::Impossible`]: the directory has no member.
    pub fn identify(&self, directory: &DataDir, spec: &MemberSpec) -> Result<Local, StorageError> {
        let member = directory.identity().zip(directory.credentials());
        let (
            Identity { id, cluster, .. },
            Credentials {
                key, admissions, ..
            },
        ) = member.ok_or_else(|| StorageError::Impossible {
            what: "a link without a member".to_owned(),
        })?;
        let cluster: Option<ClusterId> = *cluster;
        Ok(Local {
            cluster,
            id: *id,
            key: key.clone(),
            admissions: admissions.clone(),
            name: spec.name.clone(),
            peer_url: spec.peer_url.clone(),
            tls: self.port.tls().clone(),
        })
    }
}
