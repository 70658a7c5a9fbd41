//! Checks a service's `health` and `primary`, and translates them for the hook and the announcer.

use std::time::Duration;

use serde_json::{Value, json};

use oxetcd_base::access::site_layout as layout;
use oxetcd_hookfile::schema::health::{HealthOptions, HealthSetting, HealthTest};
use oxetcd_hookfile::schema::probe::{Probe, to_header_path};
use oxetcd_hookfile::schema::site::DEFAULT_HEALTH_TIMEOUT;

use super::values::Values;
use crate::checks::Check;
use crate::diagnostic::findings::Findings;
use crate::service::{CHECKS, CheckFields, HEALTH_FIELDS, Service};
use crate::settings::Kind;

/// The private file with the value of a header that depends on a secret. Stored hooks, units and
/// command lines are not secret, so the host renders that value like a template of the service.
pub(super) struct HeaderFile {
    pub(super) dest: String,
    pub(super) key: String,
}

impl HeaderFile {
    pub(super) fn new(site: &str, service: &str, (check, header): (&str, &str)) -> Self {
        let dest = to_header_path(check, site, service, header);
        let key = layout::file_key(site, service, &format!("{}.j2", &dest[1..]));
        Self { dest, key }
    }
}

/// Returns a check of the target that has `values`.
pub(super) fn to_setting(
    service: &Service<'_>,
    check: CheckFields,
    values: &Values<'_>,
) -> Option<HealthSetting> {
    let kind = service.get(check.name)?.kind;
    let text = values.get(check.name)?.to_owned();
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

    let headers = service.list_headers(check).map(|field| {
        let value = values.get_for_path(&field.path, check.headers);
        (field.path.clone(), value.map(String::from))
    });
    let options = Some(HealthOptions {
        headers: headers.collect(),
        timeout: read_time(values, check.timeout),
        interval: read_time(values, check.interval),
    });
    Some(HealthSetting { test, options })
}

/// Refuses an ambiguous check, and a timeout that no turn allows.
pub(super) fn check(service: &Service<'_>, values: &Values<'_>, findings: &mut Findings) {
    for check in CHECKS {
        check_form(service, check, values, findings);
    }

    let limit = read_time(values, "health-timeout").unwrap_or(DEFAULT_HEALTH_TIMEOUT);
    if read_time(values, HEALTH_FIELDS.timeout) > Some(limit) {
        let message = format!(
            "one check may take longer than the {} s in which the service must become healthy; lower `timeout`, or raise `health-timeout`",
            limit.as_secs_f64()
        );
        service.refuse(HEALTH_FIELDS.timeout, message, findings);
    }
}

/// Refuses a path that was probably meant as a command, and the reverse.
fn check_form(
    service: &Service<'_>,
    check: CheckFields,
    values: &Values<'_>,
    findings: &mut Findings,
) {
    let Some(health) = to_setting(service, check, values) else {
        return;
    };
    let name = check.name;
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
            service.refuse(name, message, findings);
        }
        (HealthTest::Command(word), None) if has_port && !word.contains(char::is_whitespace) => {
            let message = format!(
                "`{name}` is ambiguous; write /{word} for an HTTP path, or `exec {word}` for a program"
            );
            service.report(Check::AmbiguousHealth, name, message, findings);
        }
        (HealthTest::Path(_) | HealthTest::Command(_), _) => {}
    }
}

/// Returns the health check, which is the hook's `verify`.
pub(super) fn build_probe(site: &str, service: &Service<'_>, values: &Values<'_>) -> Probe {
    let units = values.units().to_vec();
    let port = values.get("port").and_then(|port| port.parse().ok());
    let health = to_setting(service, HEALTH_FIELDS, values);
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

/// Returns the value of `site.primary` in the stored hook.
pub(super) fn to_stored_primary(primary: &HealthSetting) -> Value {
    let mut stored = match &primary.test {
        HealthTest::Path(path) => json!({"path": path}),
        HealthTest::Command(command) => json!({"command": command}),
    };
    if let Some(options) = &primary.options {
        stored["options"] = to_stored(options);
    }
    stored
}

fn read_time(values: &Values<'_>, name: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(values.get(name)?.parse().ok()?).ok()
}
