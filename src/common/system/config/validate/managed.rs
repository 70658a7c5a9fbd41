//! The options of managed TLS, and those that they exclude.

use super::Merged;
use super::member::MemberConfig;
use crate::config::data_dir::has_snapshot;
use crate::config::errors::ConfigError;
use crate::config::sources::protection;
use crate::config::table::{ETCD_OPTIONS, OptionId};
use crate::config::values::tls_policy::{Managed, TlsVersion};
use crate::config::values::{invalid, parse_bool};

impl Merged {
    /// Checks that no value is a token or a secret, which later errors and the log would quote.
    pub(super) fn check_for_secrets(&self) -> Result<(), ConfigError> {
        for option in ETCD_OPTIONS {
            if let Some((source, text)) = self.find(option.id)
                && let Some(variable) = option.variables.first()
                && let Some(kind) = protection::find_secret(variable, text)
            {
                return invalid(
                    format!("is {kind}, which other users can read there"),
                    "the path of a file with it, in -join-token-file or -peer-secret-file",
                )
                .map_err(|error| ConfigError::invalid(source.clone(), "...".to_owned(), error));
            }
        }
        Ok(())
    }

    /// Parses the options.
    pub(super) fn managed(&self) -> Result<Managed, ConfigError> {
        let is_on = self.get(OptionId::Tls, |text| match text.trim() {
            "managed" => Ok(Some(true)),
            "" => Ok(None),
            other if parse_bool(other) == Ok(false) => Ok(Some(false)),
            _ => invalid(
                "is not a mode of TLS",
                "managed or off; for your own certificates, -cert-file and -key-file",
            ),
        })?;
        Ok(Managed {
            is_on: is_on == Some(Some(true)),
            is_declined: is_on == Some(Some(false)),
            roles_file: self.file(OptionId::RolesFile)?,
            token_file: self.file(OptionId::JoinTokenFile)?,
        })
    }

    /// Checks that each of them can be honoured together with the other options.
    pub(crate) fn check_managed(&self, config: &MemberConfig) -> Result<(), ConfigError> {
        let Managed {
            is_on,
            roles_file,
            token_file,
            ..
        } = &config.managed;
        let is_worker = config.proxy.is_some();
        let (is_member, has_token) = (*is_on && !is_worker, token_file.is_some());
        let (tls, token) = (OptionId::Tls, OptionId::JoinTokenFile);
        let (with_files, one) = (
            "cannot be combined with certificates from files",
            "one of the two",
        );
        let conflicts = [
            (
                is_member && (config.client_tls.is_some() || config.peer_tls.is_some()),
                tls,
                with_files,
                one,
            ),
            (
                is_member && config.peer_open_join,
                tls,
                "cannot be combined with -peer-open-join",
                one,
            ),
            (
                is_member && config.etcd_files.is_some() && !has_snapshot(&config.data_dir),
                tls,
                "cannot be turned on before the data of etcd is taken over",
                "a start with etcd's options on all hosts first; then follow \"After a switch from etcd\" in docs/security/tls.md",
            ),
            (
                is_member
                    && (config.etcd3.client_tls.is_generated || config.etcd3.peer_tls.is_generated),
                tls,
                "cannot be combined with auto-tls or peer-auto-tls",
                one,
            ),
            (
                is_member && !config.etcd3.client_sockets.is_empty(),
                tls,
                "cannot be combined with a unix or unixs URL",
                "-unix-socket for the clients on this host",
            ),
            (
                is_member && config.is_etcd3 && has_plain_url(config),
                tls,
                "cannot be combined with an http URL",
                "only https in listen-client-urls, listen-client-http-urls, advertise-client-urls, listen-peer-urls, \
                 initial-advertise-peer-urls and initial-cluster; see \"After a switch from etcd\" in docs/security/tls.md",
            ),
            (
                (*is_on || has_token)
                    && config.etcd3.client_tls.only_version == Some(TlsVersion::V12),
                if *is_on { tls } else { token },
                "needs TLS 1.3 between hosts",
                "no -tls-max-version, or TLS1.3",
            ),
            (
                has_token && config.peer_tls.is_some(),
                token,
                with_files,
                one,
            ),
            (
                has_token && !is_worker,
                token,
                "is only for workers",
                "-proxy on; a member joins with -peer-secret-file",
            ),
            (
                roles_file.is_some() && !is_member,
                OptionId::RolesFile,
                "is only for members with -tls managed",
                "both or neither",
            ),
        ];
        match conflicts.into_iter().find(|(is_conflict, ..)| *is_conflict) {
            Some((_, option, what, expected)) => self.require(option, |_| invalid(what, expected)),
            None => Ok(()),
        }
    }
}

/// Returns whether one of etcd's URL options asks for a listener without TLS, or advertises one.
fn has_plain_url(config: &MemberConfig) -> bool {
    let etcd3 = &config.etcd3;
    !etcd3.plain_clients.is_empty()
        || !etcd3.plain_peers.is_empty()
        || !config.client.advertised.tls
        || !config.peer.advertised.tls
        || etcd3.client_urls.iter().any(|url| url.starts_with("http:"))
}
