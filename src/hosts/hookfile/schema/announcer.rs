//! Derives the unit that announces an instance of a site's service. This module does no I/O.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use oxetcd_base::access::site_layout::{UNIT_DIRECTORY, announcer_unit, instances_prefix};
use oxetcd_base::util::digest::digest;

use super::health::HealthSetting;
use super::probe::{PRIMARY_PROBE_VARIABLE, PROBE_VARIABLE, PrimaryProbe, Probe};

/// The stop delay in a host's unit. The sign lets the announcer tell this default of 3 s
/// from an operator's `3` in a drop-in.
pub const DEFAULT_STOP_DELAY: &str = "+3";

const SANDBOX: &str = "\
NoNewPrivileges=yes
ProtectSystem=full
ProtectHome=read-only
PrivateDevices=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
LockPersonality=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
";

/// The settings of a service's announcer, which are the same on all hosts of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcer {
    /// The name of the announcer's own unit.
    pub name: String,
    /// The directory of the service's instances.
    prefix: String,
    /// The service's main unit.
    unit: String,
    probe: Probe,
    pub(crate) primary: Option<PrimaryProbe>,
    check_timeout: Option<Duration>,
    check_interval: Option<Duration>,
}

/// The name and the address under which a host announces its instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostLocation {
    pub name: String,
    pub address: String,
}

impl Announcer {
    pub fn new(
        (site, service): (&str, &str),
        unit: &str,
        probe: Probe,
        health: Option<&HealthSetting>,
    ) -> Self {
        Self {
            name: announcer_unit(site, service),
            prefix: instances_prefix(site, service),
            unit: unit.to_owned(),
            probe,
            primary: None,
            check_timeout: health.and_then(HealthSetting::to_process_limit),
            check_interval: health.and_then(|health| health.options.as_ref()?.interval),
        }
    }

    pub fn to_path(&self) -> PathBuf {
        Path::new(UNIT_DIRECTORY).join(&self.name)
    }

    /// Returns the digest that hosts store. It covers the settings and not the unit's text, so that
    /// a release with another text restarts no announcer.
    pub fn to_digest(&self) -> String {
        let mut parts = self.probe.to_words();
        parts.extend([self.name.clone(), self.format_timing()]);
        parts.extend(self.format_primary());
        digest(parts.iter().map(String::as_bytes))
    }

    /// Returns the unit file for `host`. `can_propagate_stop` says whether it has systemd 249 or later.
    pub fn format_unit(&self, host: &HostLocation, can_propagate_stop: bool) -> String {
        let Self { prefix, unit, .. } = self;
        let HostLocation { name, address } = host;
        let value = match self.probe.port {
            Some(port) if address.contains(':') => format!("[{address}]:{port}"),
            Some(port) => format!("{address}:{port}"),
            None => address.clone(),
        };
        let escaped_unit = escape_for_unit(unit);

        // With BindsTo=, each start of the announcer would also request a start of the unit. A
        // crashing unit would then hit its start limit, and stay down. Before systemd 249, which
        // added StopPropagatedFrom=, the announcer watches for the crash itself. Comment the setting
        // out there, because systemd would warn about it at each reload.
        let mark = if can_propagate_stop { "" } else { "#" };

        let probe = serde_json::json!(self.probe).to_string();
        let check = format_variable("ETCD_ANNOUNCE_CHECK", &self.probe.to_command_line())
            + &format_variable(PROBE_VARIABLE, &probe)
            + &self.format_primary().unwrap_or_default();
        let timing = self.format_timing();

        // Let a check's command do what root can do by hand, such as `podman exec`.
        let primary = self.primary.as_ref();
        let has_command = self.probe.command.is_some()
            || primary.is_some_and(|primary| primary.probe.command.is_some());
        let sandbox = if has_command { "" } else { SANDBOX };

        format!(
            r#"[Unit]
Description=Announcement of {unit} in {prefix}
Documentation=man:etcdctl-announce(1)
PartOf={unit}
{mark}StopPropagatedFrom={unit}
After={unit} network.target etcd.service
StartLimitIntervalSec=0

[Service]
Type=notify
Environment=ETCDCTL_DEFAULT_API=2
Environment=ETCDCTL_STATUS_SOCKET=/run/etcd/client.sock
Environment=ETCD_HOST_ADDRESS={address}
Environment=ETCD_ANNOUNCE_KEY={prefix}/{name}
Environment=ETCD_ANNOUNCE_VALUE={value}
Environment=ETCD_ANNOUNCE_UNIT={escaped_unit}
Environment=ETCD_ANNOUNCE_STOP_DELAY={DEFAULT_STOP_DELAY}
Environment=ETCD_ANNOUNCE_TTL=10
Environment=ETCD_ANNOUNCE_REDUNDANT=true
Environment=ETCD_ANNOUNCE_CHECK_FAILURES=2
{check}{timing}ExecStart=/usr/bin/etcdctl announce
Restart=always
RestartSec=5
KillMode=mixed
{sandbox}
[Install]
WantedBy={unit}
"#
        )
    }

    fn format_primary(&self) -> Option<String> {
        let json = serde_json::json!(self.primary.as_ref()?).to_string();
        Some(format_variable(PRIMARY_PROBE_VARIABLE, &json))
    }

    fn format_timing(&self) -> String {
        let mut lines = String::new();
        for (name, time) in [
            ("TIMEOUT", self.check_timeout),
            ("INTERVAL", self.check_interval),
        ] {
            if let Some(seconds) = time.map(|time| time.as_secs()) {
                lines += &format!("Environment=ETCD_ANNOUNCE_CHECK_{name}={seconds}\n");
            }
        }
        lines
    }
}

fn format_variable(name: &str, value: &str) -> String {
    format!("Environment=\"{name}={}\"\n", escape_for_unit(value))
}

/// Escapes text for double quotes in `Environment=`.
fn escape_for_unit(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if letter == '%' {
            escaped.push_str("%%");
        } else if matches!(letter, '\\' | '"') {
            escaped.extend(['\\', letter]);
        } else if letter.is_ascii_control() {
            escaped.push_str(&format!("\\x{:02x}", u32::from(letter)));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_escaped_for_the_shell_and_systemd() {
        let probe = Probe {
            command: Some(String::from("date +%s\necho \"${#a}\" 'b'")),
            ..Probe::default()
        };
        let host = HostLocation {
            name: String::from("h1"),
            address: String::from("10.0.0.1"),
        };

        let unit = Announcer::new(("p", "a"), "a.service", probe, None).format_unit(&host, true);
        assert!(
            unit.contains(r#" 'date +%%s\x0aecho \"${#a}\" '\\''b'\\'''""#),
            "{unit}"
        );
    }
}
