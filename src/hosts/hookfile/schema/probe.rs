//! The checks of a site's service, as the values that turns and announcers pass to the health tracker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::health::{HealthSetting, HealthTest};

/// The variable in which an announcer's unit has its [`Probe`] as JSON.
pub const PROBE_VARIABLE: &str = "ETCD_ANNOUNCE_PROBE";

/// The variable in which an announcer's unit has its [`PrimaryProbe`] as JSON.
pub const PRIMARY_PROBE_VARIABLE: &str = "ETCD_ANNOUNCE_PRIMARY_PROBE";

/// The default intervals of `primary`, in seconds. Turns wait for its results, but a command costs CPU time.
const PRIMARY_PATH_INTERVAL: u64 = 1;
const PRIMARY_COMMAND_INTERVAL: u64 = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Probe {
    /// The units that must be active, without a failed part.
    pub units: Vec<String>,
    /// The port that must accept connections at the host's address.
    pub port: Option<u16>,
    /// The HTTP path to request at that port.
    pub path: Option<String>,
    pub rule: StatusRule,
    pub headers: BTreeMap<String, HeaderSource>,
    /// The time for the connection and all responses, if it is not the default.
    pub timeout_seconds: Option<u64>,
    /// The user's shell command that must succeed.
    pub command: Option<String>,
}

/// The check that passes only on the service's primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryProbe {
    pub probe: Probe,
    pub interval_seconds: u64,
    pub timeout_seconds: u64,
}

/// The responses that count as healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StatusRule {
    /// The first status is below 400. The request has the port in `Host`
    /// even if it is 80, because another response could withdraw an instance at an upgrade.
    #[default]
    FirstResponse,
    /// The first status is below 400, and the redirects within the instance end below 500.
    NoServerError,
    /// The redirects within the instance end with 2xx.
    FinalSuccess,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HeaderSource {
    Text(String),
    /// The path of a private file, for a value that depends on a secret.
    File(String),
}

impl PrimaryProbe {
    pub fn new(names: (&str, &str), port: Option<u16>, primary: &HealthSetting) -> Self {
        let (port, default_interval) = if primary.is_command() {
            (None, PRIMARY_COMMAND_INTERVAL)
        } else {
            (port, PRIMARY_PATH_INTERVAL)
        };
        let interval = primary
            .options
            .as_ref()
            .and_then(|options| options.interval);

        Self {
            probe: Probe {
                // A replica may redirect to the primary, so no redirect may pass.
                rule: StatusRule::FinalSuccess,
                ..Probe::for_setting("primary", names, Vec::new(), port, Some(primary))
            },
            interval_seconds: interval.map_or(default_interval, |interval| interval.as_secs()),
            timeout_seconds: primary.to_timeout().as_secs(),
        }
    }
}

impl Probe {
    pub fn new(
        names: (&str, &str),
        units: Vec<String>,
        port: Option<u16>,
        health: Option<&HealthSetting>,
    ) -> Self {
        Self::for_setting("health", names, units, port, health)
    }

    fn for_setting(
        setting: &str,
        (site, service): (&str, &str),
        units: Vec<String>,
        port: Option<u16>,
        health: Option<&HealthSetting>,
    ) -> Self {
        let mut probe = Self {
            units,
            port,
            ..Self::default()
        };
        match health.map(|health| &health.test) {
            Some(HealthTest::Path(path)) => probe.path = Some(path.clone()),
            Some(HealthTest::Command(command)) => probe.command = Some(command.clone()),
            None => {}
        }

        let Some(options) = health.and_then(|health| health.options.as_ref()) else {
            return probe;
        };
        if probe.path.is_some() {
            probe.rule = StatusRule::FinalSuccess;
        }
        probe.timeout_seconds = options.timeout.map(|timeout| timeout.as_secs());
        for (name, value) in &options.headers {
            let file = HeaderSource::File(to_header_path(setting, site, service, name));
            let source = value.clone().map_or(file, HeaderSource::Text);
            probe.headers.insert(name.clone(), source);
        }
        probe
    }

    /// Returns the equivalent call of `etcdctl site probe`, which stored hooks and installed units name.
    pub fn to_words(&self) -> Vec<String> {
        let mut words = Vec::from(["etcdctl", "site", "probe"].map(String::from));
        let mut add = |more: &[&str]| words.extend(more.iter().copied().map(String::from));

        for unit in &self.units {
            add(&["--unit", unit]);
        }
        if let Some(port) = self.port {
            add(&["--port", &port.to_string()]);
        }

        if self.rule == StatusRule::FinalSuccess {
            add(&["--require-success"]);
        }
        for (name, source) in &self.headers {
            match source {
                HeaderSource::Text(value) => add(&["--header", &format!("{name}:{value}")]),
                HeaderSource::File(path) => add(&["--header-file", &format!("{name}:{path}")]),
            }
        }
        if let Some(seconds) = self.timeout_seconds {
            add(&["--port-timeout", &seconds.to_string()]);
        }

        // Readers of a stored hook expect the path or the command at the end.
        if let Some(path) = &self.path {
            add(&["--path", path]);
        }
        if let Some(command) = &self.command {
            add(&["--command", command]);
        }
        words
    }

    /// Returns those words as the value of `ETCD_ANNOUNCE_CHECK`.
    pub fn to_command_line(&self) -> String {
        Vec::from_iter(self.to_words().iter().map(|word| quote_for_shell(word))).join(" ")
    }
}

/// Returns the path of the private file with the value of a header of `health` or `primary`.
pub fn to_header_path(setting: &str, site: &str, service: &str, header: &str) -> String {
    format!("/etc/etcd/{setting}.{site}.{service}.{header}")
}

pub fn quote_for_shell(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.:@".contains(&byte);
    if word.bytes().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
