//! Tells a hook whether the setting `after` lets it begin a change.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Semaphore;

use oxetcd_base::access::{Principal, site_layout as layout};
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::Overview;
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery, OrderedHook};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_replication::consensus::Refused;
use oxetcd_rollout::coordinator::{Departure, FleetHooks, OrderRequest, Queue, Survey};
use oxetcd_store::Store;

use super::observations::observe_hooks;
use super::record_error::RecordError;
use super::rollout_rights::{has_key, identify_sender, may_follow};
use crate::service::{Service, unix_time};

/// The slots for concurrent decisions, each of which reads all reports.
static DECISIONS: Semaphore = Semaphore::const_new(2);

impl Service {
    /// Decides the `query` of a hook on `host`. The read is linearizable if the hook has a place in
    /// an order.
    pub(crate) async fn read_clearance(
        &self,
        caller: &Principal,
        reports: &Arc<Reports>,
        host: String,
        query: OrderQuery,
    ) -> Result<Clearance, RecordError> {
        // Most hooks need only this test.
        let may_yield_to_backend = query.can_return_turn && !query.order.backends.is_empty();
        let may_wait =
            query.can_await_backends || may_yield_to_backend || is_ordered(reports, &query);
        if !may_wait && !query.awaits_survey {
            return Ok(Clearance::default());
        }

        let store = self.read_latest().await?;
        if !may_wait && Survey::find(&store, &query, unix_time()).is_none() {
            return Ok(Clearance::default());
        }

        let mut keys = query.scope.keys.iter();
        let may_ask = keys.all(|key| may_follow(&store, caller, query.scope.api, key));
        // A host that has moved to another group may have lost the role of its old hook.
        let is_retirement =
            query.retirement.is_some() || find_leaving_site(&store, &query).is_some();
        let is_retiring_host = is_retirement && matches!(caller, Principal::Host(_));
        let lacks_rights = !may_ask || query.scope.keys.is_empty();
        if lacks_rights && !is_retiring_host {
            return Err(RecordError::Denied);
        }

        let permit = DECISIONS.acquire().await;
        let reports = Arc::clone(reports);
        let deciding = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            decide(&store, &reports, &host, &query)
        });
        deciding.await.map_err(|_| Refused::Stopping)?
    }
}

/// Adds to `overview` why hosts wait for other hooks. Such a host has not asked for a turn yet, so
/// only its report has the reason.
pub(in crate::service) fn add_order_waits(
    store: &Store,
    reports: &Reports,
    overview: &mut Overview,
) {
    for heard in reports.list_heard() {
        for item in &heard.report.items.hooks {
            let progress = item.progress.as_ref();
            let Some(wait) = progress.and_then(|progress| progress.order.wait.as_ref()) else {
                continue;
            };
            if heard.is_silent() || identify_sender(store, &heard).is_none() {
                break;
            }

            let rollouts = overview.rollouts.iter_mut();
            let hosts = rollouts
                .filter(|rollout| rollout.group.hook == item.name)
                .flat_map(|rollout| &mut rollout.hosts);
            for host in hosts.filter(|host| host.name == heard.report.name) {
                host.wait_reason.get_or_insert_with(|| wait.reason.clone());
            }
        }
    }
}

/// Lists the distinct state hooks of the trusted hosts, with their keys in the keyspace `api`.
pub(in crate::service) fn list_ordered_hooks(
    store: &Store,
    caller: &Principal,
    reports: &Reports,
    api: Api,
) -> BTreeSet<OrderedHook> {
    let mut hooks = BTreeSet::new();

    for report in observe_hooks(store, reports).hosts.values() {
        let has_api = report
            .source
            .as_ref()
            .is_some_and(|source| source.api == api);
        for (group, hook) in report.hooks.iter().filter(|(_, hook)| hook.is_trusted) {
            let key = report.hook_keys.get(&group.hook);
            hooks.insert(OrderedHook {
                name: group.hook.clone(),
                key: key
                    .filter(|key| has_api && may_follow(store, caller, api, key))
                    .cloned(),
                // A silent host may have missed an edit of `after`.
                after: if report.is_silent {
                    Vec::new()
                } else {
                    hook.progress.order.after.clone()
                },
            });
        }
    }
    hooks
}

fn is_ordered(reports: &Reports, query: &OrderQuery) -> bool {
    let heard = reports.list_heard();
    let hooks = heard.iter().flat_map(|heard| &heard.report.items.hooks);
    query.is_ordered(hooks.filter_map(|item| Some(&item.progress.as_ref()?.order)))
}

/// Returns the site whose service the sender of `query` is about to retire.
fn find_leaving_site<'a>(store: &Store, query: &'a OrderQuery) -> Option<&'a str> {
    if query.retirement.is_none() && !query.order.is_retiring {
        return None;
    }

    let (site, service) = layout::parse_key(query.scope.keys.first()?)?;
    let is_service = query.scope.api == Api::V2 && service == Some(query.hook.as_str());
    (is_service && store.has_site(site)).then_some(site)
}

fn decide(
    store: &Store,
    reports: &Reports,
    host: &str,
    query: &OrderQuery,
) -> Result<Clearance, RecordError> {
    let state = store.records().state();
    let hook_reports = observe_hooks(store, reports);
    let list_announced = |directory: &str| store.list_announced(directory);
    let turns = Queue::new(state, &list_announced);

    if let Some(retirement) = &query.retirement
        && let Some(site) = find_leaving_site(store, query)
    {
        let departure = Departure {
            fleet: FleetHooks::new(state, &hook_reports),
            history: store,
            site,
            service: &query.hook,
            host,
        };

        let mut removal_wait = departure.find_wait(&turns);
        if removal_wait.is_none() && retirement.restarts {
            removal_wait = departure.find_restart_wait();
        }
        let undone_since = departure.find_undone_since();
        return Ok(Clearance {
            removal_wait,
            undone_since,
            manually_undone_since: match undone_since {
                Some(_) => None,
                None => departure.find_any_undone_since(),
            },
            ..Clearance::default()
        });
    }
    if let Some(retirement) = &query.retirement {
        let exists = |api: Api, key: &str| has_key(store, api, key);
        return Ok(Clearance {
            removal_wait: turns.find_retirement_wait(
                &hook_reports,
                host,
                &query.hook,
                retirement,
                &exists,
            ),
            ..Clearance::default()
        });
    }

    let is_awaited_follower = reports.list_heard().iter().any(|heard| {
        let services = heard.report.items.services.iter();
        let mut awaited = services.filter_map(|item| item.announcer.as_ref()?.waits_for.as_ref());
        awaited.any(|follower| follower.host == host && follower.hook == query.hook)
            && !heard.is_silent()
            && identify_sender(store, heard).is_some()
    });

    let request = OrderRequest {
        fleet: FleetHooks::new(state, &hook_reports),
        history: store,
        host,
        query,
        is_awaited_follower,
    };
    Ok(request.decide(&turns, unix_time()))
}
