//! The TLS options that only etcd 3 has.

use super::Translation;
use crate::config::errors::ConfigError;
use crate::config::validate::member::MemberConfig;
use crate::config::values::tls_policy::{
    TlsPolicy, TlsVersion, parse_cipher_suites, parse_version,
};
use crate::config::values::{self, InvalidValue, TlsFiles, invalid};

impl Translation {
    /// Sets the TLS policy of both ports.
    pub(super) fn complete_tls(
        &self,
        config: &mut MemberConfig,
        notes: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let common = self.read_protocol(notes)?;
        let (client, peer) = (config.client_tls.as_ref(), config.peer_tls.as_ref());
        let is_generated = |name, files: Option<&TlsFiles>| {
            Ok::<_, ConfigError>(
                self.layer.get_etcd(name, values::parse_bool)? == Some(true) && files.is_none(),
            )
        };
        config.etcd3.client_tls = TlsPolicy {
            crl_file: self.read_with_ca("client-crl-file", client, values::parse_path)?,
            allowed_hosts: (self.read_with_ca(
                "client-cert-allowed-hostname",
                client,
                parse_names,
            )?)
            .unwrap_or_default(),
            is_generated: is_generated("auto-tls", client)?,
            ..common.clone()
        };
        config.etcd3.peer_tls = TlsPolicy {
            crl_file: self.read_with_ca("peer-crl-file", peer, values::parse_path)?,
            allowed_hosts: (self.read_with_ca("peer-cert-allowed-hostname", peer, parse_names)?)
                .unwrap_or_default(),
            allowed_common_names: (self.read_with_ca("peer-cert-allowed-cn", peer, parse_names)?)
                .unwrap_or_default(),
            is_generated: is_generated("peer-auto-tls", peer)?,
            client_identity: self.read_client_identity(peer)?,
            ..common
        };
        config.etcd3.has_certificate_users = self.has_certificate_users;
        Ok(())
    }

    /// Reads the versions and the cipher suites, which both ports share.
    fn read_protocol(&self, notes: &mut Vec<String>) -> Result<TlsPolicy, ConfigError> {
        let mut min = self
            .layer
            .get_etcd("tls-min-version", parse_version)?
            .unwrap_or(TlsVersion::V12);
        let max = self
            .layer
            .get_etcd("tls-max-version", |text| match parse_version(text)? {
                max if max < min => invalid(
                    "is below tls-min-version",
                    "the same version, or a later one",
                ),
                max => Ok(max),
            })?;
        let max = max.unwrap_or(TlsVersion::V13);
        let suites =
            self.layer
                .get_etcd("cipher-suites", |text| match parse_cipher_suites(text)? {
                    suites if suites.is_empty() && max == TlsVersion::V12 => invalid(
                        "has no suite of TLS 1.2 that is supported",
                        "one with ECDHE and GCM or ChaCha20, or no tls-max-version",
                    ),
                    suites => Ok(suites),
                })?;
        if suites.as_ref().is_some_and(Vec::is_empty) && min == TlsVersion::V12 {
            notes.push(String::from(
                "cipher-suites has no suite of TLS 1.2 that is supported, so clients need TLS 1.3",
            ));
            min = TlsVersion::V13;
        }
        Ok(TlsPolicy {
            only_version: (min == max).then_some(min),
            cipher_suites: suites.unwrap_or_default(),
            has_go_clients: self.is_etcd3,
            needs_marked_issuers: self.is_etcd3,
            checks_ca_dates: self.is_etcd3,
            ..TlsPolicy::default()
        })
    }

    /// Reads an option that restricts the certificates of a port, which has to ask for them.
    fn read_with_ca<T>(
        &self,
        name: &str,
        files: Option<&TlsFiles>,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Result<Option<T>, ConfigError> {
        self.layer.get_etcd(name, |text| {
            if files.is_none_or(|files| files.ca.is_none()) {
                let prefix = if name.starts_with("peer-") {
                    "peer-"
                } else {
                    ""
                };
                return invalid(
                    format!("requires {prefix}trusted-ca-file"),
                    "the CA that signs the certificates to accept",
                );
            }
            parse(text)
        })
    }

    fn read_client_identity(
        &self,
        of_port: Option<&TlsFiles>,
    ) -> Result<Option<TlsFiles>, ConfigError> {
        const NAMES: [&str; 2] = ["peer-client-cert-file", "peer-client-key-file"];
        let is_complete = of_port.is_some()
            && NAMES
                .iter()
                .all(|name| self.layer.find_etcd(name).is_some());
        let [cert, key] = NAMES.map(|name| {
            self.layer.get_etcd(name, |text| {
                if !is_complete {
                    return invalid(
                        "is set alone",
                        "peer-client-cert-file, peer-client-key-file and peer-cert-file",
                    );
                }
                values::parse_path(text)
            })
        });
        Ok(cert?.zip(key?).map(|(cert, key)| TlsFiles {
            cert,
            key,
            ca: None,
        }))
    }
}

/// Parses at least one name. An empty list would allow every certificate.
fn parse_names(text: &str) -> Result<Vec<String>, InvalidValue> {
    match values::split_list(text)? {
        names if names.is_empty() => invalid("contains no name", "comma-separated names"),
        names => Ok(names.into_iter().map(String::from).collect()),
    }
}
