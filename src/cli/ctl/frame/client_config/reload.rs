//! Reading the user, the password and the certificates again while a hook, an announcer or a lock runs.

use std::path::Path;

use oxetcd_base::util::user_file;
use oxetcd_client::Credentials;

use super::{ClientConfig, find_default_file};
use crate::Exit;

/// The files that credentials come from, as they were last read.
#[derive(Clone)]
pub(crate) struct CredentialFiles {
    /// The settings of flags and variables.
    flags: ClientConfig,
    /// Those with the settings of the file.
    config: ClientConfig,
    /// The content of each file; none for one that cannot be read, or only once.
    contents: Vec<Option<Vec<u8>>>,
}

impl CredentialFiles {
    /// Records the present content of the files.
    pub(crate) fn new(flags: ClientConfig, config: ClientConfig) -> Self {
        Self {
            contents: config.read_files(),
            flags,
            config,
        }
    }

    /// Returns the credentials if a file has changed since the last call. What came from a prompt or a pipe stays as in `old`.
    ///
    /// # Errors
    ///
    /// A changed file cannot be used, or describes other endpoints.
    pub(crate) fn read(&mut self, old: &Credentials) -> Result<Option<Credentials>, Exit> {
        let contents = self.config.read_files();
        if std::mem::replace(&mut self.contents, contents) == self.contents {
            return Ok(None);
        }
        if !self.config.file.as_deref().is_some_and(is_stream) {
            let new = self.flags.clone().or_file()?;
            let peers = &self.config.peers;
            if new.peers != *peers && !new.peers.iter().any(|peer| peers.contains(peer)) {
                return Err(Exit::usage(
                    "the configuration has other endpoints, which need a restart",
                ));
            }
            if new.asks_for_tls() && !self.config.asks_for_tls() {
                return Err(Exit::usage(
                    "the configuration now asks for TLS, which needs a restart",
                ));
            }
            // The password must not go to the endpoints in use after several edits either.
            self.config = ClientConfig {
                peers: peers.clone(),
                ..new
            };
            self.contents = self.config.read_files();
        }
        let config = &self.config;
        let needs_input = |name: &&String| {
            !name.contains(':')
                && config.password.is_none()
                && config.password_file.as_deref().is_none_or(is_stream)
        };
        let user = match (config.username.as_ref().filter(needs_input), &old.user) {
            (None, _) => config.credentials(super::password::ask)?,
            (Some(name), Some((known, _))) if name == known => old.user.clone(),
            (Some(name), _) => {
                return Err(Exit::usage(format!("the user {name} has no password file")));
            }
        };
        let tls = if config.tls_files().any(is_stream) {
            old.tls.clone()
        } else {
            config.connector()?
        };
        Ok(Some(Credentials { user, tls }))
    }
}

impl ClientConfig {
    fn tls_files(&self) -> impl Iterator<Item = &Path> {
        let identity = self
            .identity
            .iter()
            .flat_map(|files| [&*files.cert, &*files.key]);
        self.ca.as_deref().into_iter().chain(identity)
    }

    fn read_files(&self) -> Vec<Option<Vec<u8>>> {
        let own = self.file.clone().unwrap_or_else(find_default_file);
        let paths = self
            .tls_files()
            .chain([own.as_path()])
            .chain(self.password_file.as_deref());
        let read = |path: &Path| user_file::read_bytes(path, user_file::SIZE_MAX).ok();
        paths
            .map(|path| path.is_file().then(|| read(path)).flatten())
            .collect()
    }
}

/// Returns whether a path is a pipe or a device, which cannot be read twice.
fn is_stream(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| !found.is_file())
}
