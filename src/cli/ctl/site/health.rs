//! Checks at the end of an apply that the site's services run.
//!
//! The outcome of a change covers only the services that the change has touched.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_fleet::report::Level;
use oxetcd_fleet::services::view::{ServiceHost, ServiceView};

use crate::Exit;
use crate::change::ChangeReport;
use crate::rollout::explain::to_line;
use crate::rollout::print_progress;
use crate::session::Session;
use crate::site_instances::{add_advice, describe_down, list_down, wait_for_instances};

/// Fails if an instance stays down on a host that is neither silent nor drained, and warns of the
/// other faults. `remaining` is what is left of `--timeout`.
pub(super) async fn check_instances(
    session: &Session,
    site: &str,
    remaining: Option<Duration>,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let view = wait_for_instances(session, site, remaining, |_, _| true).await?;

    let warnings = list_warnings(&view);
    for warning in &warnings {
        print_progress(session, &to_line(&format!("etcdctl: warning: {warning}")));
    }
    report.add("healthWarnings", "", serde_json::json!(warnings))?;

    let down = list_down(&view);
    if down.is_empty() {
        return Ok(());
    }
    Err(Exit::incomplete(explain_down(&down)))
}

fn explain_down(down: &[(&str, &str)]) -> String {
    // Omit the cause, because the output of a health check may quote a secret.
    let lines = vec![
        format!("the site is applied, but {}", describe_down(down)),
        "nothing was undone; etcdctl status with the site's path shows the cause".to_owned(),
    ];
    add_advice(lines, down)
}

/// Describes the hosts that are left out, or have another problem than an instance that is down.
fn list_warnings(view: &ServiceView) -> Vec<String> {
    let mut faults = BTreeMap::<_, Vec<&str>>::new();
    for service in &view.services {
        for ServiceHost { name, state, level } in &service.hosts {
            if *level != Level::Ok && state != ServiceHost::DOWN {
                faults.entry((name, state)).or_default().push(&service.name);
            }
        }
    }

    let warnings = faults.iter().map(|((host, state), services)| {
        format!("not confirmed on {host} ({state}): {}", services.join(", "))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site_instances::has_unconfirmed;

    #[test]
    fn dead_backends_are_not_blamed_on_their_balancer() {
        let text = explain_down(&[("edge", "h4"), ("shop", "h2"), ("shop", "h3")]);
        assert_eq!(text.matches("etcdctl restart shop").count(), 1, "{text}");
        assert!(!text.contains("drain"), "{text}");

        let text = explain_down(&[("blog", "h2"), ("shop", "h2")]);
        assert!(text.ends_with("etcdctl host drain h2"), "{text}");
    }

    #[test]
    fn each_host_in_doubt_gets_a_warning() {
        let hosts = [
            ("h1", "healthy", Level::Ok),
            ("h2", "down", Level::Problem),
            ("h3", "silent", Level::Problem),
            ("h4", "rebooting", Level::Warning),
            ("h5", "unconfirmed", Level::Warning),
        ];
        let hosts = hosts.map(|(name, state, level)| serde_json::json!({"name": name, "state": state, "level": level}));
        let view = serde_json::json!({
            "services": [{"name": "shop", "state": "degraded", "level": "problem", "healthy": 1, "expected": 5, "hosts": hosts}],
            "findings": [],
        });
        let view: ServiceView = serde_json::from_value(view).expect("a view");

        assert!(has_unconfirmed(&view));
        assert_eq!(list_down(&view), [("shop", "h2")]);
        assert_eq!(
            list_warnings(&view),
            [
                "not confirmed on h3 (silent): shop",
                "not confirmed on h4 (rebooting): shop",
                "not confirmed on h5 (unconfirmed): shop",
            ]
        );
    }
}
