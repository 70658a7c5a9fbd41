//! Rollouts and drains.

use std::time::Duration;

use futures_util::future::select_ok;
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use oxetcd_base::cluster::Address;
use oxetcd_fleet::report::events::{EVENTS_PATH, EventQuery, EventResults};
use oxetcd_fleet::report::inputs::{
    RENDERING_HOOKS_PATH, RenderingHook, UNCHECKED_HOOKS_PATH, UncheckedHook,
};
use oxetcd_fleet::report::restarts::{HostRestartResult, RestartQuery};
use oxetcd_fleet::report::{TEMPLATES_PATH, TemplateUse};
use oxetcd_fleet::rollout::WholeChangeQuery;
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};
use oxetcd_fleet::rollout::{
    self, Cause, ChangeProgress, DrainCommand, Group, HostDrains, HostStep, OperatorCommand,
    Overview, OwnName, OwnRecords, ProgressQuery, QueueStatus, RebootQueueing, Response,
    RestartRequest, RolloutQuery, RolloutStep, TurnWatch, Verdict,
};

use super::{Answer, Client, Error, Fault, Request};

/// The number of times that a request is sent while others change the same records.
const ATTEMPTS_MAX: usize = 20;

/// The failure of a request about rollouts or drains.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecordError {
    #[error(transparent)]
    Client(#[from] Error),
    /// The cluster has no records.
    #[error("{0}")]
    Unsupported(String),
    /// The caller has no local daemon, and no enrolled key.
    #[error("{0}")]
    Hostless(String),
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Refused(String),
    /// The caller lacks a permission, or gave a wrong password.
    #[error("{0}")]
    Unauthorized(String),
    /// A proxy in front of the member has refused the request, with this status.
    #[error(
        "{0} refuses requests about rollouts and drains with status {1}: let that proxy pass all of /v2"
    )]
    Blocked(Address, u16),
}

impl RecordError {
    pub fn fault(&self) -> Fault {
        match self {
            Self::Client(error) => error.fault(),
            Self::Unavailable(_) => Fault::Unavailable,
            Self::Refused(_) | Self::Unauthorized(_) => Fault::Refused,
            Self::Unsupported(_) | Self::Hostless(_) | Self::Blocked(..) => Fault::Unsupported,
        }
    }

    /// Returns whether the cluster is too old, or the server is of another kind.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Unsupported(_))
    }

    /// Returns whether the cluster cannot tell which host the caller is on.
    pub fn is_hostless(&self) -> bool {
        matches!(self, Self::Hostless(_) | Self::Blocked(..))
    }

    /// Returns whether the caller cannot have records, so that neither a retry nor another member helps.
    pub fn is_final(&self) -> bool {
        self.fault() == Fault::Unsupported
    }
}

#[doc(hidden)]
impl Client {
    /// Fetches the rollouts whose keys the caller may read, and for root the drains.
    pub async fn fetch_rollouts(&self) -> Result<Overview, RecordError> {
        parse_overview(&self.send(&Request::page("/v2/rollouts")).await?)
    }

    /// Fails, with the remedy, unless the server is oxetcd and its cluster is recent enough for this release.
    pub async fn check_cluster_support(&self) -> Result<(), RecordError> {
        self.fetch_rollouts().await.map(drop)
    }

    /// Fetches the records of this host. Linearizable.
    pub async fn fetch_own_records(&self) -> Result<OwnRecords, RecordError> {
        self.send_as_host(&Request::page("/v2/self")).await
    }

    /// Fetches the name of this host, which needs no quorum.
    pub async fn fetch_own_name(&self) -> Result<String, RecordError> {
        let name: OwnName = self.send_as_host(&Request::page("/v2/self/name")).await?;
        Ok(name.host)
    }

    /// Fetches the name of this host and its address.
    pub async fn fetch_own_address(&self) -> Result<OwnName, RecordError> {
        self.send_as_host(&Request::page("/v2/self/name?address=true"))
            .await
    }

    /// Fetches the readable keys that hooks use as templates; none from a server that does not know them.
    pub async fn fetch_template_uses(&self) -> Result<Vec<TemplateUse>, RecordError> {
        self.fetch_optional_list(TEMPLATES_PATH).await
    }

    /// Fetches the hooks that render readable keys; none from a server that does not know them.
    pub async fn fetch_rendering_hooks(&self) -> Result<Vec<RenderingHook>, RecordError> {
        self.fetch_optional_list(RENDERING_HOOKS_PATH).await
    }

    /// Fetches the hooks whose settings did not fit into a report; none from a server that does not know them.
    pub async fn fetch_unchecked_hooks(&self) -> Result<Vec<UncheckedHook>, RecordError> {
        self.fetch_optional_list(UNCHECKED_HOOKS_PATH).await
    }

    /// Reads the list at `path`. It is empty on a server that lacks that endpoint, such as etcd.
    pub(super) async fn fetch_optional_list<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Vec<T>, RecordError> {
        match parse(&Box::pin(self.send(&Request::page(path))).await?) {
            Err(error) if error.is_unsupported() => Ok(Vec::new()),
            result => result,
        }
    }

    /// Fetches the drains of a host. Linearizable. It asks all `members` at once, since one that is cut off responds late.
    pub async fn fetch_drains(
        &self,
        host: &str,
        members: &[Address],
    ) -> Result<HostDrains, RecordError> {
        let request = Request::page(&format_host_path(host, "drain"));
        if members.is_empty() {
            return Err(Error::NoMember(Vec::new()).into());
        }
        let ask = async |member: &Address| {
            let response = self.send_with_any_rights(member, &request).await;
            let response = response
                .map_err(|failure| Error::NoMember(vec![(member.clone(), failure.cause)]))?;
            match parse(&response) {
                // The refusal of a load balancer says nothing about the cluster.
                Err(error) if !response.is_oxetcd || !error.is_final() => {
                    Err(RecordError::Unavailable(error.to_string()))
                }
                result => Ok(result),
            }
        };
        let asked = members.iter().map(|member| Box::pin(ask(member)));
        select_ok(asked).await?.0
    }

    /// Waits until a drain may have changed after a revision, and returns the records of this host. The member responds after
    /// 30 s at the latest; the caller sets the timeout.
    pub async fn wait_for_own_drains(&self, after: u64) -> Result<OwnRecords, RecordError> {
        self.poll_own_records(after, "").await
    }

    /// Waits without a timeout for this host's records to change after the revision `after`.
    pub(super) async fn poll_own_records<T: DeserializeOwned>(
        &self,
        after: u64,
        options: &str,
    ) -> Result<T, RecordError> {
        let request = Request {
            timeout: None,
            ..Request::page(&format!("/v2/self?wait=true&after={after}{options}"))
        };
        Box::pin(self.send_as_host(&request)).await
    }

    /// Begins a drain of a host, or of this one; without a reason, ends it. The drain of the other cause stays.
    pub async fn set_drain(
        &self,
        host: Option<&str>,
        cause: Cause,
        reason: Option<&str>,
    ) -> Result<(), RecordError> {
        repeat_until_accepted(|seen| async move {
            let command = DrainCommand {
                cause,
                reason: reason.map(str::to_owned),
                seen: Some(seen),
                queue: None,
            };
            Box::pin(self.put_drain(host, "", &command)).await
        })
        .await
    }

    /// Asks once for an operator's drain of a host, or of this one. The verdict is `Accepted` or `Wait`, and the blocker is
    /// a warning or the cause of the wait.
    pub async fn ask_drain(
        &self,
        host: Option<&str>,
        reason: &str,
        is_forced: bool,
    ) -> Result<Response, RecordError> {
        let mode = if is_forced { "force" } else { "try" };
        let command = DrainCommand {
            cause: Cause::Operator,
            reason: Some(reason.to_owned()),
            queue: None,
            seen: Some(0),
        };

        let query = format!("?mode={mode}");
        self.put_drain_until_current(host, &query, command).await
    }

    /// Sends `command` again with the latest revision for as long as it is outdated.
    async fn put_drain_until_current(
        &self,
        host: Option<&str>,
        query: &str,
        mut command: DrainCommand,
    ) -> Result<Response, RecordError> {
        for _ in 0..ATTEMPTS_MAX {
            let response = Box::pin(self.put_drain(host, query, &command)).await?;
            if response.verdict != Verdict::Outdated {
                return Ok(response);
            }
            command.seen = Some(response.revision);
        }
        Err(contended())
    }

    /// Sends `command` for `host`, or else for this host.
    async fn put_drain(
        &self,
        host: Option<&str>,
        query: &str,
        command: &DrainCommand,
    ) -> Result<Response, RecordError> {
        let put = |path: &str| Request::json(Method::PUT, &format!("{path}{query}"), command);
        match host {
            Some(host) => parse(&self.send(&put(&format_host_path(host, "drain"))).await?),
            None => self.send_as_host(&put("/v2/self/drain")).await,
        }
    }

    /// Lets a host make the change that it waits for, whatever that takes down. Without a group, this covers all its
    /// waiting hooks and its queued reboot. Needs root.
    pub async fn override_wait(
        &self,
        host: &str,
        group: Option<&Group>,
    ) -> Result<Response, RecordError> {
        let path = format_host_path(host, "override");
        let command = serde_json::json!({"group": group});
        parse(&self.post_json(&path, &command).await?)
    }

    /// Asks for room to reboot, which drains this host.
    pub async fn ask_reboot(
        &self,
        reason: &str,
        services: &[String],
        is_overdue: bool,
    ) -> Result<Response, RecordError> {
        let services = services.to_vec();
        self.queue_reboot(
            Some(reason),
            RebootQueueing {
                services,
                is_overdue,
            },
        )
        .await
    }

    /// Gives up the place of this host's reboot in the queue.
    pub async fn withdraw_reboot(&self) -> Result<(), RecordError> {
        self.queue_reboot(None, RebootQueueing::default())
            .await
            .map(drop)
    }

    async fn queue_reboot(
        &self,
        reason: Option<&str>,
        queue: RebootQueueing,
    ) -> Result<Response, RecordError> {
        let own = self.fetch_own_records().await?;
        let command = DrainCommand {
            cause: Cause::Reboot,
            reason: reason.map(str::to_owned),
            queue: Some(queue),
            seen: Some(own.revision),
        };
        self.put_drain_until_current(None, "", command).await
    }

    /// Waits until the queue status for a hook, or for this host's reboot, differs from `known`. The member responds after 30 s at
    /// the latest; the caller sets the timeout.
    pub async fn watch_turn(
        &self,
        group: Option<&Group>,
        known: &QueueStatus,
    ) -> Result<QueueStatus, RecordError> {
        self.poll_turn(group, known, "").await
    }

    /// Does the same as [`Client::watch_turn`], but waits for 10 minutes or more while repeating the last step would be in vain.
    pub async fn watch_idle_turn(
        &self,
        group: &Group,
        known: &QueueStatus,
    ) -> Result<QueueStatus, RecordError> {
        self.poll_turn(Some(group), known, "&long=true").await
    }

    async fn poll_turn(
        &self,
        group: Option<&Group>,
        known: &QueueStatus,
        options: &str,
    ) -> Result<QueueStatus, RecordError> {
        let (group, after) = (group.cloned(), known.revision);
        let known = QueueStatus {
            last_good: None,
            ..known.clone()
        };
        let json = serde_json::json!(TurnWatch { group, known }).to_string();
        let turn = utf8_percent_encode(&json, NON_ALPHANUMERIC);
        self.poll_own_records(after, &format!("&turn={turn}{options}"))
            .await
    }

    /// Fetches also the rollouts that overlap some prefixes, and asks hosts to confirm their files.
    pub async fn query_rollouts(&self, query: &RolloutQuery) -> Result<Overview, RecordError> {
        parse_overview(&self.post_json("/v2/rollouts/query", query).await?)
    }

    /// Fetches the hooks and the outcome of a change, or the hooks of some prefixes.
    pub async fn fetch_progress(
        &self,
        query: &ProgressQuery,
    ) -> Result<ChangeProgress, RecordError> {
        parse(&self.post_json("/v2/rollouts/progress", query).await?)
    }

    /// Waits for up to a second until the event hooks of some keys have results, and returns their states.
    pub async fn await_events(&self, query: &EventQuery) -> Result<EventResults, RecordError> {
        parse(&self.post_json(EVENTS_PATH, query).await?)
    }

    /// Does the same as [`Self::fetch_progress`], but first waits up to `limit` for the final
    /// outcome of the change. A member may also respond at once.
    pub async fn await_outcome(
        &self,
        query: &ProgressQuery,
        limit: Duration,
    ) -> Result<ChangeProgress, RecordError> {
        let path = format!("/v2/rollouts/progress?waitMs={}", limit.as_millis());
        parse(&self.post_json(&path, query).await?)
    }

    /// Returns whether a whole change has written the keys of a hook.
    pub async fn has_whole_change(&self, query: &WholeChangeQuery) -> Result<bool, RecordError> {
        parse(&self.post_json("/v2/rollouts/whole", query).await?)
    }

    /// Begins or ends the pause of a rollout.
    pub async fn set_pause(&self, group: &Group, is_paused: bool) -> Result<(), RecordError> {
        let verb = if is_paused { "pause" } else { "unpause" };
        let path = format!("/v2/rollouts/{verb}");
        expect_accepted(&self.post_json(&path, group).await?)
    }

    /// Begins a restart.
    pub async fn restart(&self, restart: &RestartRequest) -> Result<(), RecordError> {
        expect_accepted(&self.post_json("/v2/rollouts/restart", restart).await?)
    }

    /// Lists the hosts of a hook without turns, or orders its restart and waits for up to a second.
    pub async fn restart_plainly(
        &self,
        query: &RestartQuery,
    ) -> Result<Vec<HostRestartResult>, RecordError> {
        parse(&self.post_json("/v2/rollouts/plain-restart", query).await?)
    }

    /// Ends all that a host holds up, and returns whether there was anything.
    pub async fn release_host(&self, host: &str) -> Result<bool, RecordError> {
        let path = format_host_path(host, "release");
        let response: Value = parse(&self.post_json(&path, &()).await?)?;
        Ok(response["released"] == true)
    }

    /// Sends a step of this host, once.
    pub async fn send_step(
        &self,
        group: &Group,
        request: &rollout::Request,
    ) -> Result<Response, RecordError> {
        let (group, request) = (group.clone(), request.clone());
        let step = HostStep { group, request };
        self.send_as_host(&Request::json(Method::POST, "/v2/self/rollout", &step))
            .await
    }

    /// Asks whether `after` lets a hook of this host begin.
    pub async fn fetch_clearance(&self, query: &OrderQuery) -> Result<Clearance, RecordError> {
        self.send_as_host(&Request::json(Method::POST, "/v2/self/order", query))
            .await
    }

    /// Ends the registration of this host, if it has one.
    pub async fn leave_rollout(&self, group: &Group) -> Result<(), RecordError> {
        repeat_until_accepted(|seen| async move {
            let request = rollout::Request {
                seen,
                at_once: 1,
                recursive: false,
                step: RolloutStep::Leave,
                hook: None,
            };
            self.send_step(group, &request).await
        })
        .await
    }

    /// Ends the halt of a rollout or, with a host, that host's turn; unless it began after the revision `seen`.
    pub async fn send_operator_command(
        &self,
        command: &OperatorCommand,
    ) -> Result<(), RecordError> {
        let verb = command.host.as_ref().map_or("resume", |_| "release");
        let path = format!("/v2/rollouts/{verb}");
        expect_accepted(&self.post_json(&path, command).await?)
    }

    async fn post_json(&self, path: &str, body: &impl Serialize) -> Result<Answer, Error> {
        Box::pin(self.send(&Request::json(Method::POST, path, body))).await
    }

    /// Sends a request to the first configured endpoint that knows this host. The list of members is of no use for that.
    pub(super) async fn send_as_host<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<T, RecordError> {
        let daemon = self.local_daemon();
        let endpoints = (self.configured.iter())
            .filter(|one| !one.is_loopback() || daemon.endpoints().contains(one));
        let (mut tried, mut hostless) = (Vec::new(), None);
        for member in endpoints {
            self.observe(member, request);
            let mut reloads = self.reloads();
            let mut response = self.send_to(member, request).await;
            if response
                .as_ref()
                .is_ok_and(|response| response.status == 401)
                && self.has_new_credentials(&mut reloads)
            {
                response = self.send_to(member, request).await;
            }
            // A proxy may word its 404 as etcd does, so only another path tells what is behind it.
            let is_hidden = matches!(&response, Ok(one) if one.status == 404 && !one.is_oxetcd)
                && (Box::pin(self.send_to(member, &Request::page("/v2/machines"))).await)
                    .is_ok_and(|other| other.is_oxetcd);
            match response.map(|response| parse_own(&response, is_hidden)) {
                Ok(Err(error)) if error.is_hostless() && !member.is_socket() => {
                    if !member.is_loopback() {
                        hostless = Some(error);
                        continue;
                    }
                    // The endpoint is a proxy, a tunnel or a container's port, or its daemon has no usable name.
                    let socket = Box::pin(daemon.find_socket_in(self)).await.ok_or(error)?;
                    return parse(&Box::pin(self.at_socket(socket).send(request)).await?);
                }
                Ok(result) => return result,
                Err(failure) => tried.push((member.clone(), failure.cause)),
            }
        }
        // An endpoint that is down may be the local daemon.
        Err((hostless.filter(|_| tried.is_empty())).unwrap_or(Error::NoMember(tried).into()))
    }
}

/// Sends a change with the last revision seen, until it is not outdated.
async fn repeat_until_accepted<F>(send: impl Fn(u64) -> F) -> Result<(), RecordError>
where
    F: Future<Output = Result<Response, RecordError>>,
{
    let mut seen = 0;
    for _ in 0..ATTEMPTS_MAX {
        let response = send(seen).await?;
        if response.verdict == Verdict::Accepted {
            return Ok(());
        }
        seen = response.revision;
    }
    Err(contended())
}

fn format_host_path(host: &str, verb: &str) -> String {
    let name = utf8_percent_encode(host, NON_ALPHANUMERIC);
    format!("/v2/hosts/{name}/{verb}")
}

fn expect_accepted(answer: &Answer) -> Result<(), RecordError> {
    let response: Response = parse(answer)?;
    if response.verdict != Verdict::Accepted {
        return Err(contended());
    }
    Ok(())
}

fn contended() -> RecordError {
    RecordError::Unavailable(
        "other hosts have changed the same records meanwhile; try again".to_owned(),
    )
}

/// Returns the error for a cluster whose responses this release would misread.
pub(super) fn refuse_old_cluster(member: &Address) -> RecordError {
    RecordError::Unsupported(format!(
        "the cluster at {member} is too old for this etcdctl, which needs oxetcd 0.9.0 or later at cluster version 10: \
         upgrade the members as the manual describes under \"Older clusters\", or use the etcdctl of their release"
    ))
}

fn parse_overview(response: &Answer) -> Result<Overview, RecordError> {
    let overview: Overview = parse(response)?;
    if response.is_too_old {
        return Err(refuse_old_cluster(&response.member));
    }
    Ok(overview)
}

/// Parses a response about this host. A 404 in HTML is from a proxy that passes only some paths: no etcd sends one.
fn parse_own<T: DeserializeOwned>(response: &Answer, is_hidden: bool) -> Result<T, RecordError> {
    if is_hidden || response.status == 404 && response.body.starts_with(b"<") {
        return Err(RecordError::Blocked(response.member.clone(), 404));
    }
    parse(response)
}

pub(super) fn parse<T: DeserializeOwned>(response: &Answer) -> Result<T, RecordError> {
    let member = &response.member;
    let unsupported = || {
        if response.is_too_old {
            refuse_old_cluster(member)
        } else if response.is_oxetcd {
            RecordError::Unsupported(format!(
                "{member} does not serve this request: ask a member, at its client URL"
            ))
        } else {
            RecordError::Unsupported(format!(
                "{member} is not oxetcd, so it has no rollouts and no records of hosts"
            ))
        }
    };
    let Some(fault) = response.fault() else {
        return serde_json::from_slice(&response.body).map_err(|error| {
            if error.is_eof() {
                RecordError::Unavailable(format!("{member}: incomplete response ({error})"))
            } else {
                unsupported()
            }
        });
    };
    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let message = json["message"]
        .as_str()
        .map(|message| match json["cause"].as_str() {
            Some(cause) if !cause.is_empty() => format!("{message} ({cause})"),
            Some(_) | None => message.to_owned(),
        });
    let status = response.status;
    let describe = || format!("{member}: response with status {status}");
    Err(match (fault, status, message) {
        (Fault::Unavailable, _, message) => {
            RecordError::Unavailable(message.unwrap_or_else(describe))
        }
        (Fault::Unsupported, 501, Some(message)) => RecordError::Unsupported(message),
        (Fault::Unsupported, ..) | (_, 404, _) => unsupported(),
        (Fault::Refused, 401, Some(message)) => RecordError::Unauthorized(message),
        (Fault::Refused, 421, Some(message)) => RecordError::Hostless(message),
        (Fault::Refused, _, Some(message)) => RecordError::Refused(message),
        (Fault::Refused, _, None) if response.is_oxetcd => RecordError::Refused(describe()),
        (Fault::Refused, _, None) => RecordError::Blocked(member.clone(), status),
    })
}
