//! The requests with which members compare their secrets and pass on a new one, and the JSON of `/v2/secrets`.
//!
//! A new secret travels only on links, whose ends have proved their members' keys. No request returns a secret.
//!
//! ```text
//! request   18 · nothing, or a secret of 32 bytes to add
//! response  the ids of the member's CAs, as a JSON list
//! ```

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tracing::info;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::cluster::{Member, Refusal};

use super::Administration;
use super::client::FORWARD_TIMEOUT;
use super::keyring::MemberKeyring;
use super::requests::decode_response;

/// The first byte of such a request on an administration link.
pub(super) const SECRETS: u8 = 18;

/// The reason why a member has not listed its secrets, as a sentence about that member.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("it is unreachable, so start or remove it")]
    Unreachable,
    #[error(transparent)]
    Refused(Refusal),
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
}

/// The secrets of all members, each named by the id of its CA.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretList {
    /// The cluster version. Nothing uses it, but `etcdctl` of 0.9.0 refuses a response without it.
    #[serde(default)]
    pub(crate) cluster_version: u32,
    pub members: Vec<MemberSecrets>,
    pub dropped: Vec<String>,
}

/// The secrets of one member.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberSecrets {
    pub id: String,
    pub name: String,
    pub peer_url: String,
    /// The CAs of the secrets that it accepts, the current one first.
    pub cas: Vec<String>,
    /// The reason why its secrets are unknown, or why it has not added the new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

/// The request to give all members a new secret. It has no `Debug`, because of the secret.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NextSecret {
    pub secret: String,
    /// The result of [`Secret::approve`] with a current secret.
    pub approval: String,
}

/// The request to drop all secrets but the one of this CA.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CurrentSecret {
    pub ca: String,
}

impl SecretList {
    /// Returns the reasons why the secret cannot be replaced now, each with its remedy.
    pub fn list_obstacles(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        for member in &self.members {
            if let Some(error) = &member.error {
                obstacles.push(format!("{}: {error}", member.name));
            } else if member.has_only_dropped() {
                obstacles.push(format!(
                    "{}: it has only a dropped secret, so give it the current one or remove it",
                    member.name
                ));
            }
        }
        obstacles
    }

    /// Returns whether every member accepts the secret of this CA, and no other.
    pub fn has_only(&self, ca: &str) -> bool {
        self.members.iter().all(|member| member.cas == [ca])
    }
}

impl MemberSecrets {
    /// Returns whether the member runs, but has no secret that it may use.
    pub fn has_only_dropped(&self) -> bool {
        self.error.is_none() && self.cas.is_empty()
    }
}

impl Administration {
    /// Asks all members for their secrets, learners included. With `new`, each first adds that secret.
    pub async fn ask_for_secrets(&self, new: Option<&Secret>) -> SecretList {
        let members = Vec::from_iter(self.handle.applied().store.members().cloned());
        let content = new.map_or(&[][..], Secret::as_bytes);

        let asking = members.into_iter().map(|member| async move {
            let cas = self.ask_member(&member, content).await;
            MemberSecrets {
                id: member.id.to_string(),
                name: member.name,
                peer_url: member.peer_url,
                error: cas.as_ref().err().map(ToString::to_string),
                cas: cas.unwrap_or_default(),
            }
        });
        let members = join_all(asking).await;

        let applied = self.handle.applied();
        let dropped = applied.store.hosts().cas.dropped.iter();
        SecretList {
            cluster_version: applied.store.version().0,
            members,
            dropped: dropped.map(ToString::to_string).collect(),
        }
    }

    /// Returns the CAs of a member.
    async fn ask_member(&self, member: &Member, content: &[u8]) -> Result<Vec<String>, AskError> {
        let response = if member.id == self.local.id {
            self.handle_secrets(content).await
        } else {
            let request = [&[SECRETS], content].concat();
            let links = &self.reports.links;
            // Boxed: a link takes kilobytes.
            let asking = Box::pin(links.ask(&self.local, member, &request, FORWARD_TIMEOUT));
            let response = asking.await.map(|(response, _)| response);

            let decoded = response.as_deref().and_then(decode_response);
            let (json, _) = decoded.ok_or(AskError::Unreachable)?;
            json.map(Bytes::copy_from_slice)
        };

        match response {
            Ok(json) => Ok(serde_json::from_slice(&json)?),
            Err(refusal) => Err(AskError::Refused(refusal)),
        }
    }

    /// Responds to what follows [`SECRETS`] in a request of a member.
    pub(super) async fn handle_secrets(&self, content: &[u8]) -> Result<Bytes, Refusal> {
        let Some(MemberKeyring { keyring, disk }) = self.keyring.clone() else {
            return Err(Refusal::conflict("it runs without -tls managed".to_owned()));
        };
        let tls = Arc::clone(&keyring.tls);

        if !content.is_empty() {
            let bytes = content.try_into();
            let bytes = bytes.map_err(|_| Refusal::Invalid("not a secret".to_owned()))?;
            spawn_blocking(move || keyring.add(Secret::new(bytes), &disk))
                .await
                .map_err(|error| Refusal::Unavailable(error.to_string()))?
                .map_err(|error| Refusal::conflict(error.to_string()))?;
            info!("new secret added");
        }

        let cas = Vec::from_iter(tls.cas().iter().map(|ca| ca.id().to_string()));
        Ok(serde_json::json!(cas).to_string().into())
    }
}
