//! Generates the unit that announces a service's instance.
//!
//! The text does not follow `units/etcd-announce@.service`, because an edit would change the hook of every service.

use oxetcd_hookfile::schema::health::HealthSetting;
use oxetcd_hookfile::schema::probe::quote_for_shell;

/// The host's address as it is written before a port.
const BRACKETED_ADDRESS: &str =
    "{{ '[' ~ host.address ~ ']' if ':' in host.address else host.address }}";

/// Returns the template of the unit file. `prefix` is the directory of the service's instances, and `probe` has the
/// words of its health check.
pub(super) fn format_announcer(
    prefix: &str,
    unit: &str,
    port: Option<&str>,
    probe: &[String],
    health: Option<&HealthSetting>,
) -> String {
    let name = "{{ host.name }}";
    let address = "{{ host.address }}";
    let value = port.map_or_else(
        || address.to_owned(),
        |port| format!("{BRACKETED_ADDRESS}:{port}"),
    );
    let words: Vec<String> = probe
        .iter()
        .map(String::as_str)
        .map(quote_for_shell)
        .collect();
    let check = escape_for_unit(&words.join(" "));
    let timing = health.map(format_timing).unwrap_or_default();
    let escaped_unit = escape_for_unit(unit);

    format!(
        r#"[Unit]
Description=Announcement of {unit} in {prefix}
Documentation=man:etcdctl-announce(1)
BindsTo={unit}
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
Environment=ETCD_ANNOUNCE_STOP_DELAY=3
Environment=ETCD_ANNOUNCE_TTL=10
Environment=ETCD_ANNOUNCE_REDUNDANT=true
Environment=ETCD_ANNOUNCE_CHECK_FAILURES=2
Environment="ETCD_ANNOUNCE_CHECK={check}"
{timing}ExecStart=/usr/bin/etcdctl announce
Restart=always
RestartSec=5
KillMode=mixed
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

[Install]
WantedBy={unit}
"#
    )
}

/// Returns the lines for the times of a `health` that is a mapping.
fn format_timing(health: &HealthSetting) -> String {
    let interval = health.options.as_ref().and_then(|options| options.interval);

    let mut lines = String::new();
    for (name, time) in [
        ("TIMEOUT", health.to_process_limit()),
        ("INTERVAL", interval),
    ] {
        if let Some(time) = time {
            lines += &format!(
                "Environment=ETCD_ANNOUNCE_CHECK_{name}={}\n",
                time.as_secs()
            );
        }
    }
    lines
}

/// Escapes text for double quotes in `Environment=`. It also escapes `{`, so that the result has no tag of Jinja.
fn escape_for_unit(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if letter == '%' {
            escaped.push_str("%%");
        } else if matches!(letter, '\\' | '"') {
            escaped.extend(['\\', letter]);
        } else if letter.is_ascii_control() || letter == '{' {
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
    fn a_command_is_escaped_for_the_shell_systemd_and_jinja() {
        let escaped = escape_for_unit(&quote_for_shell("date +%s\necho \"${#a}\" 'b'"));
        assert_eq!(escaped, r#"'date +%%s\x0aecho \"$\x7b#a}\" '\\''b'\\'''"#);
    }
}
