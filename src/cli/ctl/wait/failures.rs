//! The last failures of a host's hooks with their output, for `host show` and for a wait that has failed.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_client::Request;
use oxetcd_fleet::report::{FAILURES_PATH, ListedFailure, is_control};

use crate::frame::session::Session;

/// The longest wait for a response, or for the report of a host that has just failed.
const TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const OUTPUT_WITHHELD: &str = "its output needs permission: root can read it with etcdctl host show and, with \
     `show-output: readers`, so can those who may read all keys of the hook; a site's apply role needs \
     --show-output for a service with secrets";

/// Describes a hook's last failure at or after an index. Waits briefly, because a rollout step can overtake the host's report.
pub(super) async fn describe_failure(
    session: &Session,
    host: &str,
    hook: &str,
    min_index: u64,
) -> Vec<String> {
    let polling = async {
        loop {
            for failure in read_failures(session, host).await? {
                if failure.hook == hook && failure.index >= min_index {
                    return Some(format_failure(session, &failure));
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let found = timeout(TIMEOUT, polling).await;
    found.ok().flatten().unwrap_or_default()
}

/// Reads the last failure of each hook of a host. Returns none if the request fails.
pub(crate) async fn read_failures(session: &Session, host: &str) -> Option<Vec<ListedFailure>> {
    let host = String::from_iter(form_urlencoded::byte_serialize(host.as_bytes()));
    let request = Request::page(&format!("{FAILURES_PATH}?host={host}"));
    let response = timeout(TIMEOUT, session.client.send(&request))
        .await
        .ok()?
        .ok()?;
    let mut failures: Vec<ListedFailure> = serde_json::from_slice(&response.body).ok()?;

    for failure in &mut failures {
        session.mask(&mut failure.output);
        if session.hides_values() {
            failure.is_output_withheld |= failure.output.take().is_some();
        }
    }
    Some(failures)
}

/// Returns the summary of a failure, followed by its output or by the reason why that is hidden.
pub(crate) fn format_failure(session: &Session, failure: &ListedFailure) -> Vec<String> {
    let mut lines = vec![failure.summarize()];

    if let Some(output) = &failure.output {
        lines.extend(output.lines().map(|line| format!("| {line}")));
    } else if failure.is_output_withheld && session.hides_values() {
        lines.push(
            "its output is hidden, like the values; root can read it with etcdctl host show"
                .to_owned(),
        );
    } else if failure.is_output_withheld {
        lines.push(OUTPUT_WITHHELD.to_owned());
    }

    lines
        .iter()
        .map(|line| line.replace(is_control, " "))
        .collect()
}
