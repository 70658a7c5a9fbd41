//! The options of etcd 3 for limits, APIs, compaction and logging.

use std::path::PathBuf;
use std::time::Duration;

use tracing::Level;

use super::Translation;
use crate::config::errors::ConfigError;
use crate::config::table::OptionId;
use crate::config::validate::member::MemberConfig;
use crate::config::values::etcd3::{
    AutoCompaction, Etcd3Settings, JwtOptions, V3Limits, parse_duration,
};
use crate::config::values::{self, DURATION_MAX, InvalidValue, invalid};

/// The longest v3 request, in bytes. With its headers it fits into an entry of the log, and into a frame.
const REQUEST_BYTES_MAX: usize = 48 << 20;

/// The default of our own `-max-request-bytes`, which is shared by all requests.
const RECEIVED_BYTES: usize = 256 << 20;

/// The shortest interval of progress notifications, as in etcd.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

impl Translation {
    /// Sets the settings other than addresses and TLS.
    pub(super) fn complete_settings(
        &self,
        config: &mut MemberConfig,
        notes: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let (layer, default) = (&self.layer, V3Limits::default());
        let is_on = |name| layer.get_etcd(name, values::parse_bool);
        let progress = layer.get_etcd(
            "experimental-watch-progress-notify-interval",
            parse_duration,
        )?;
        let progress = layer
            .get_etcd("watch-progress-notify-interval", parse_duration)?
            .or(progress)
            .filter(|interval| !interval.is_zero());
        let ttl = layer
            .get_etcd("auth-token-ttl", values::parse_timeout)?
            .flatten();
        let (token_ttl, jwt) = layer
            .get_etcd("auth-token", parse_token_type)?
            .unwrap_or_default();
        let limits = V3Limits {
            request_bytes: self.take_request_bytes(config, notes),
            txn_ops: layer
                .get_etcd("max-txn-ops", values::parse_count)?
                .map_or(default.txn_ops, |count| {
                    usize::try_from(count).unwrap_or(usize::MAX)
                }),
            learners: layer
                .get_etcd("max-learners", values::parse_count)?
                .unwrap_or(default.learners),
            progress_interval: progress.map_or(default.progress_interval, |interval| {
                interval.max(PROGRESS_INTERVAL_MIN)
            }),
            token_ttl: token_ttl.or(ttl),
        };
        let hosts = layer.get_etcd("host-whitelist", |text| {
            Ok(values::split_list(text)?
                .into_iter()
                .map(String::from)
                .collect())
        })?;
        config.etcd3 = Etcd3Settings {
            // etcd's proxy serves nothing but v2.
            has_v2: config.proxy.is_some() || is_on("enable-v2")?.unwrap_or(!self.is_etcd3),
            has_gateway: is_on("enable-grpc-gateway")?.unwrap_or(true),
            host_whitelist: hosts
                .filter(|hosts: &Vec<String>| !hosts.iter().any(|host| host == "*"))
                .unwrap_or_default(),
            jwt,
            limits,
            auto_compaction: self.read_auto_compaction(notes)?,
            log_level: layer
                .get_etcd("log-level", parse_level)?
                .unwrap_or(Level::INFO),
            values: layer
                .etcd_values()
                .map(|(name, _, text)| (name, text.to_owned()))
                .collect(),
            ..Etcd3Settings::default()
        };
        Ok(())
    }

    /// Returns the limit of one request. In etcd that is `max-request-bytes`; otherwise the option limits all together.
    fn take_request_bytes(&self, config: &mut MemberConfig, notes: &mut Vec<String>) -> usize {
        let given = config.client_limits.request_bytes;
        let source = self
            .layer
            .find(OptionId::MaxRequestBytes)
            .map(|(source, _)| source);
        if !self.is_etcd3 {
            notes.extend(source.filter(|_| given <= REQUEST_BYTES_MAX).map(|source| {
                format!("{source} limits all requests together; it limits each one only with etcd 3's URL options")
            }));
            return V3Limits::default().request_bytes;
        }
        notes.extend(source.filter(|_| given > REQUEST_BYTES_MAX).map(|source| {
            format!("{source}: a request may have at most {REQUEST_BYTES_MAX} bytes")
        }));
        config.client_limits.request_bytes = RECEIVED_BYTES;
        given.min(REQUEST_BYTES_MAX)
    }

    fn read_auto_compaction(
        &self,
        notes: &mut Vec<String>,
    ) -> Result<Option<AutoCompaction>, ConfigError> {
        let counts_revisions = self
            .layer
            .get_etcd("auto-compaction-mode", |text| match text {
                "periodic" => Ok(false),
                "revision" => Ok(true),
                _ => invalid("is not a mode of compaction", "periodic or revision"),
            })?;
        let retention = self.layer.get_etcd("auto-compaction-retention", |text| {
            Ok(
                match (values::parse_count(text), counts_revisions == Some(true)) {
                    (Ok(0), _) => None,
                    (Ok(count), true) => Some(AutoCompaction::Revisions(
                        i64::try_from(count).unwrap_or(i64::MAX),
                    )),
                    // etcd takes the nanoseconds as revisions, and so never compacts.
                    (Err(_), true) => parse_duration(text).map(|_| None)?,
                    (Ok(hours), false) => Some(AutoCompaction::Periodic(
                        Duration::from_secs(hours.saturating_mul(3600)).min(DURATION_MAX),
                    )),
                    (Err(_), false) => Some(parse_duration(text)?)
                        .filter(|period| !period.is_zero())
                        .map(AutoCompaction::Periodic),
                },
            )
        })?;
        if retention == Some(None) {
            notes.push(
                "with this auto-compaction-retention etcd never compacts; here old v3 versions are compacted as by default. \
                 To keep them, set a period such as 8760h, or a count with auto-compaction-mode=revision"
                    .to_owned(),
            );
        }
        Ok(retention.flatten())
    }
}

fn parse_level(text: &str) -> Result<Level, InvalidValue> {
    match text.to_ascii_lowercase().as_str() {
        "debug" => Ok(Level::DEBUG),
        "info" => Ok(Level::INFO),
        "warn" | "warning" => Ok(Level::WARN),
        "error" | "dpanic" | "panic" | "fatal" => Ok(Level::ERROR),
        _ => invalid(
            "is not a log level",
            "debug, info, warn, error, panic or fatal",
        ),
    }
}

/// Parses a token type with its parameters, such as `jwt,sign-method=RS256,pub-key=jwt.pub,ttl=10m`. Returns the `ttl`, and
/// the other parameters of `jwt`.
fn parse_token_type(text: &str) -> Result<(Option<Duration>, Option<JwtOptions>), InvalidValue> {
    let parts = values::split_list(text)?;
    let find = |name| {
        let value = parts.iter().find_map(|part| part.strip_prefix(name));
        value.filter(|value| !value.is_empty())
    };

    let jwt = match parts.first() {
        Some(&"simple") => None,
        Some(&"jwt") => Some(JwtOptions {
            sign_method: find("sign-method=").unwrap_or_default().to_owned(),
            public_key: find("pub-key=").map(PathBuf::from),
            private_key: find("priv-key=").map(PathBuf::from),
        }),
        _ => return invalid("is not a type of token", "simple or jwt"),
    };
    let ttl = find("ttl=").map(parse_duration).transpose()?;
    Ok((ttl.filter(|ttl| !ttl.is_zero()), jwt))
}
