//! Plans a site against the present state of its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::history::{
    ByteString, ChangeRefusal, HistoryQuery, KeyDiff, PlannedChange, WantedKeys,
};
use oxetcd_fleet::site::{SiteStatus, StoredSite};
use oxetcd_site::plan::{CommandKind, Plan, PlanInput, PlannedCommand, list_missing, plan};
use oxetcd_site::{Check, Header};
use oxetcd_template::site::SiteVars;

use super::input::LoadedSite;
use super::v3_port;
use super::waits::add_cluster_waits;
use crate::Exit;
use crate::change::QueueWait;
use crate::frame::session::Session;
use crate::wait::explain::to_line;
use crate::wait::progress::print_progress;

/// The number of attempts to plan while other jobs keep changing the site.
const ATTEMPTS_MAX: usize = 10;

const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The number of changes of a service's settings that are searched for an undone `prepare`.
const SEARCHED_CHANGES_MAX: usize = 16;

const REWRITE: &str = "the stored site must be applied again, as after a restore; hosts then retire the services that it lacks";

const NO_UNDO: &str = "a failure will not be undone automatically, because hosts run services that the cluster has lost, and an undo would retire them";

pub(super) struct Comparison {
    pub(super) plan: Plan,
    pub(super) wanted: WantedKeys,
    /// The differing keys, and the state of the store that `plan` describes.
    pub(super) difference: PlannedChange,
    pub(super) stored: StoredSite,
    pub(super) status: SiteStatus,
    /// The stored secrets that no service keeps, each with the services that have it now.
    pub(super) deleted_secrets: BTreeMap<String, Vec<String>>,
}

/// Plans `site`, and waits up to `patience` for hosts that have not joined. `session` must hide values.
/// `queue` decides which open changes the apply would wait for.
pub(super) async fn compare(
    session: &Session,
    site: &LoadedSite,
    allowed_missing: &[String],
    patience: Duration,
    queue: &QueueWait,
) -> Result<Comparison, Exit> {
    let join_deadline = Instant::now() + patience;

    for _ in 0..ATTEMPTS_MAX {
        let stored = session.client.fetch_site_keys(site.name()).await?;
        let no_hosts = SiteStatus::default();
        let input = PlanInput {
            compiled: &site.compiled,
            stored: &stored,
            status: &no_hosts,
            secrets: &site.secrets,
            allowed_missing,
        };
        let status = wait_for_hosts(session, &input, join_deadline).await?;
        let (mut plan, wanted) = plan(&PlanInput {
            status: &status,
            ..input
        })?;

        let difference = session.client.diff_keys(&wanted).await?;
        if !is_based_on(&stored.keys, &wanted, &difference.keys) {
            continue;
        }

        if difference.keys.iter().any(KeyDiff::is_rewrite) {
            plan.notes.push(REWRITE.to_owned());
        }
        if status.has_held_services {
            plan.notes.push(NO_UNDO.to_owned());
        }
        plan.warnings
            .extend(site.clients.list_warnings(&site.compiled, &status));
        plan.warnings
            .extend(v3_port::warn_of_pending(&site.compiled, &status));
        mark_undone_prepares(session, site.name(), &mut plan).await?;
        add_cluster_waits(session, site.name(), queue, &difference.keys, &mut plan).await?;
        return Ok(Comparison {
            plan,
            wanted,
            difference,
            deleted_secrets: list_deleted_secrets(site, &stored),
            stored,
            status,
        });
    }
    Err(Exit::refused(ChangeRefusal::Contended.to_string()))
}

impl Comparison {
    pub(super) fn is_empty(&self) -> bool {
        self.difference.keys.is_empty() && self.plan.changes.is_empty()
    }

    pub(super) fn allows_undo(&self) -> bool {
        !self.status.has_held_services
    }

    pub(super) fn refuse_warnings(&self) -> Result<(), Exit> {
        let warnings = self.plan.warnings.iter();
        let names = BTreeSet::from_iter(warnings.map(|warning| warning.check.map(Check::name)));
        if names.is_empty() {
            return Ok(());
        }

        let names = Vec::from_iter(names.into_iter().flatten()).join(", ");
        Err(Exit::refused(format!(
            "--strict refuses a site with warnings; nothing was changed. Correct them, or accept them with `allow: [{names}]`"
        )))
    }
}

/// Reads the names from the services' variables, because the caller may not see the secrets' keys.
fn list_deleted_secrets(site: &LoadedSite, stored: &StoredSite) -> BTreeMap<String, Vec<String>> {
    let kept = BTreeSet::from_iter(site.compiled.secrets.values().flatten());
    let mut deleted = BTreeMap::<String, Vec<String>>::new();

    for (_, service) in stored
        .keys
        .keys()
        .filter_map(|key| layout::parse_hook_key(key))
    {
        let json = stored.keys.get(&layout::vars_key(site.name(), service));
        let Some(Ok(vars)) = json.map(|json| SiteVars::from_json(json)) else {
            continue;
        };

        for name in vars.secrets.into_iter().filter(|name| !kept.contains(name)) {
            deleted.entry(name).or_default().push(service.to_owned());
        }
    }
    deleted
}

/// Returns the site's status once all hosts have joined, or at `deadline`.
async fn wait_for_hosts(
    session: &Session,
    input: &PlanInput<'_>,
    deadline: Instant,
) -> Result<SiteStatus, Exit> {
    let header = &input.compiled.header;
    let mut has_waited = false;

    loop {
        let status = session.client.fetch_site_status(&header.name).await?;
        check_cluster(header, &status)?;
        let missing = list_missing(&PlanInput {
            status: &status,
            ..*input
        });
        if missing.is_empty() || Instant::now() >= deadline {
            return Ok(status);
        }

        if !has_waited {
            let names = join_names(missing.iter().map(String::as_str));
            print_progress(session, &format!("waiting for {names} to join"));
        }
        has_waited = true;
        sleep(JOIN_POLL_INTERVAL).await;
    }
}

pub(super) fn check_cluster(header: &Header, status: &SiteStatus) -> Result<(), Exit> {
    if header
        .members
        .keys()
        .any(|name| status.members.contains_key(name))
    {
        return Ok(());
    }

    Err(Exit::refused(to_line(&format!(
        "this cluster has none of the members of the site {}, but {}; check --peers and ETCDCTL_PEERS, or correct `members`",
        header.name,
        join_names(status.members.keys().map(String::as_str))
    ))))
}

/// Returns whether the member has compared `wanted` with the values that the plan has read. If not,
/// the apply could revert a secret or a binding that another job has written in between.
fn is_based_on(
    stored: &BTreeMap<String, ByteString>,
    wanted: &WantedKeys,
    differences: &[KeyDiff],
) -> bool {
    let differing = BTreeSet::from_iter(differences.iter().map(|diff| &*diff.key));
    let mut equal = wanted
        .keys
        .iter()
        .filter(|(key, _)| !differing.contains(key.as_bytes()));
    let has_read = |diff: &KeyDiff| {
        diff.was_temporary || stored.get(&*diff.key.to_text()) == diff.before.as_ref()
    };

    differences.iter().all(has_read) && equal.all(|(key, value)| stored.get(key) == Some(value))
}

/// Marks each `prepare` that an undone change had too, because the hosts that ran it then skip it now.
async fn mark_undone_prepares(session: &Session, site: &str, plan: &mut Plan) -> Result<(), Exit> {
    let mut by_service: BTreeMap<&str, Vec<&mut PlannedCommand>> = BTreeMap::new();
    for change in &mut plan.changes {
        for command in &mut change.effect.commands {
            if command.kind == CommandKind::Prepare && command.unknown.is_none() {
                by_service.entry(&change.service).or_default().push(command);
            }
        }
    }

    for (service, commands) in by_service {
        let query = HistoryQuery {
            limit: Some(SEARCHED_CHANGES_MAX),
            values: true,
            ..HistoryQuery::last_change_of(Api::V2, &layout::hook_key(site, service))
        };
        let mut undos = session.client.fetch_history(&query).await?.changes;
        undos.retain(|change| change.undoes.is_some());

        for command in commands {
            let quoted = json!(command.text).to_string();
            let mut undone = undos
                .iter()
                .flat_map(|undo| &undo.keys)
                .filter_map(|diff| diff.before.as_ref());
            if undone.any(|hook| hook.to_text().contains(&quoted)) {
                command.unknown = Some("unless it ran on the host in a change that was undone");
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_after_the_read_is_noticed() {
        // The plan has read "old". The columns are the wanted value, and the value at the member.
        for (wanted, present, expected) in [
            ("old", "old", true),
            ("new", "old", true),
            ("old", "rotated", false),
            ("new", "new", false),
        ] {
            let stored = BTreeMap::from([("/k".to_owned(), ByteString::from("old"))]);
            let keys = WantedKeys {
                keys: vec![("/k".to_owned(), wanted.into())],
                ..WantedKeys::default()
            };
            let mut differences = vec![KeyDiff {
                key: "/k".into(),
                before: Some(present.into()),
                after: Some(wanted.into()),
                ..KeyDiff::default()
            }];
            differences.retain(|diff| diff.before != diff.after);

            assert_eq!(
                is_based_on(&stored, &keys, &differences),
                expected,
                "{wanted} {present}"
            );
        }
    }
}
