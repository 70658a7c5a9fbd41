//! Checks a service's `health`, and translates it for the hook and the announcer.

use std::time::Duration;

use serde_json::{Value, json};

use oxetcd_base::access::site_layout as layout;
use oxetcd_hookfile::schema::health::{HealthOptions, HealthSetting, HealthTest};
use oxetcd_hookfile::schema::probe::{Probe, to_header_path};
use oxetcd_hookfile::schema::site::DEFAULT_HEALTH_TIMEOUT;

use super::values::Values;
use crate::checks::Check;
use crate::diagnostic::findings::Findings;
use crate::service::{HEALTH_HEADERS_FIELD, HEALTH_INTERVAL_FIELD, HEALTH_TIMEOUT_FIELD, Service};
use crate::settings::Kind;

/// The private file with the value of a header that depends on a secret. Stored hooks, units and
/// command lines are not secret, so the host renders that value like a template of the service.
pub(super) struct HeaderFile {
    pub(super) dest: String,
    pub(super) key: String,
}

impl HeaderFile {
    pub(super) fn new(site: &str, service: &str, header: &str) -> Self {
        let dest = to_header_path(site, service, header);
        let key = layout::file_key(site, service, &format!("{}.j2", &dest[1..]));
        Self { dest, key }
    }
}

/// Returns the `health` of the target that has `values`.
pub(super) fn to_setting(service: &Service<'_>, values: &Values<'_>) -> Option<HealthSetting> {
    let kind = service.get("health")?.kind;
    let text = values.get("health")?.to_owned();
    let test = if kind != Kind::Command && text.starts_with('/') {
        HealthTest::Path(text)
    } else {
        HealthTest::Command(text)
    };
    if kind == Kind::Health {
        return Some(HealthSetting {
            test,
            options: None,
        });
    }

    let headers = service.list_headers().map(|field| {
        let value = values.get_for_path(&field.path, HEALTH_HEADERS_FIELD);
        (field.path.clone(), value.map(String::from))
    });
    let options = Some(HealthOptions {
        headers: headers.collect(),
        timeout: read_time(values, HEALTH_TIMEOUT_FIELD),
        interval: read_time(values, HEALTH_INTERVAL_FIELD),
    });
    Some(HealthSetting { test, options })
}

/// Refuses a path that was probably meant as a command, the reverse, and a timeout that no turn allows.
pub(super) fn check(service: &Service<'_>, values: &Values<'_>, findings: &mut Findings) {
    let Some(health) = to_setting(service, values) else {
        return;
    };
    let has_port = values.get("port").is_some();

    match (&health.test, &health.options) {
        (HealthTest::Path(_), options) if !has_port => {
            let form = if options.is_some() {
                "command:"
            } else {
                "exec"
            };
            let message =
                format!("an HTTP path needs `port`; to run a program, write `{form} /path`");
            service.refuse("health", message, findings);
        }
        (HealthTest::Command(word), None) if has_port && !word.contains(char::is_whitespace) => {
            let message = format!(
                "`health` is ambiguous; write /{word} for an HTTP path, or `exec {word}` for a program"
            );
            service.report(Check::AmbiguousHealth, "health", message, findings);
        }
        (HealthTest::Path(_) | HealthTest::Command(_), _) => {}
    }

    let limit = read_time(values, "health-timeout").unwrap_or(DEFAULT_HEALTH_TIMEOUT);
    if read_time(values, HEALTH_TIMEOUT_FIELD) > Some(limit) {
        let message = format!(
            "one check may take longer than the {} s in which the service must become healthy; lower `timeout`, or raise `health-timeout`",
            limit.as_secs_f64()
        );
        service.refuse(HEALTH_TIMEOUT_FIELD, message, findings);
    }
}

/// Returns the health check, which the hook and the announcer share.
pub(super) fn build_probe(site: &str, service: &Service<'_>, values: &Values<'_>) -> Probe {
    let units = values.units().to_vec();
    let port = values.get("port").and_then(|port| port.parse().ok());
    let health = to_setting(service, values);
    Probe::new((site, service.name), units, port, health.as_ref())
}

/// Returns the value of `site.health` in the stored hook.
pub(super) fn to_stored(options: &HealthOptions) -> Value {
    let mut stored = json!({"headers": options.headers});
    for (name, time) in [("timeout", options.timeout), ("interval", options.interval)] {
        if let Some(time) = time {
            stored[name] = json!(time.as_secs());
        }
    }
    stored
}

fn read_time(values: &Values<'_>, name: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(values.get(name)?.parse().ok()?).ok()
}
