//! `/v2/rollouts`, `/v2/hosts/NAME/drain` and `/v2/self`: rollouts and drains.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use hyper::body::Incoming;
use hyper::{Method, Request};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tracing::info;

use oxetcd_base::access::{Need, Principal};
use oxetcd_fleet::rollout::{
    Change, DrainCommand, Group, OperatorCommand, OwnName, ProgressQuery, Verdict,
};

use super::json;
use super::params::{find_parameter, has_pair};
use crate::http::auth::denied::Denied;
use crate::http::auth::own_host;
use crate::http::http1::body::{self, Body};
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Source};
use crate::service::enrolment::names::OwnHost;
use crate::service::rollouts::drains::{DrainMode, await_primary_check};
use crate::service::rollouts::records::RecordError;

/// The size limit of a request, which may need no rights.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The longest wait for a change of the drains, for a turn, or for an outcome.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// An endpoint of the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordRoute<'a> {
    List,
    Resume,
    Release,
    Query,
    /// The hooks and the outcome of a change.
    Progress,
    /// Whether the last changes of a hook's keys are whole.
    Whole,
    Pause,
    Unpause,
    Restart,
    /// The restart of a hook that takes no turns.
    PlainRestart,
    /// All that the host with this name holds up.
    ReleaseHost(&'a str),
    /// The waits of the host with this name.
    Override(&'a str),
    /// The drains of the host with this name.
    Drain(&'a str),
    /// The records of the caller's host.
    Own,
    OwnName,
    OwnStep,
    /// The place of a hook of the caller's host in the order of `after`.
    OwnOrder,
    OwnDrain,
}

/// The body of an override. Without a group, it covers all waiting hooks of the host and its queued reboot.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OverrideOrder {
    group: Option<Group>,
}

/// The failure of a request.
enum Failure {
    Invalid(String),
    Denied(Denied),
    Service(RecordError),
}

impl From<RecordError> for Failure {
    fn from(error: RecordError) -> Self {
        Self::Service(error)
    }
}

impl<'a> RecordRoute<'a> {
    /// Returns the endpoint at a clean path.
    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        let parts: Vec<&str> = path.strip_prefix("/v2/")?.splitn(4, '/').collect();
        Some(match parts[..] {
            ["rollouts"] => Self::List,
            ["rollouts", "resume"] => Self::Resume,
            ["rollouts", "release"] => Self::Release,
            ["hosts", name, "drain"] => Self::Drain(name),
            ["rollouts", "query"] => Self::Query,
            ["rollouts", "progress"] => Self::Progress,
            ["rollouts", "whole"] => Self::Whole,
            ["rollouts", "pause"] => Self::Pause,
            ["rollouts", "unpause"] => Self::Unpause,
            ["rollouts", "restart"] => Self::Restart,
            ["rollouts", "plain-restart"] => Self::PlainRestart,
            ["hosts", name, "release"] => Self::ReleaseHost(name),
            ["hosts", name, "override"] => Self::Override(name),
            ["self"] => Self::Own,
            ["self", "name"] => Self::OwnName,
            ["self", "rollout"] => Self::OwnStep,
            ["self", "order"] => Self::OwnOrder,
            ["self", "drain"] => Self::OwnDrain,
            _ => return None,
        })
    }

    /// Returns whether it is about the host of the caller.
    pub(crate) fn is_own(self) -> bool {
        matches!(
            self,
            Self::Own | Self::OwnName | Self::OwnStep | Self::OwnOrder | Self::OwnDrain
        )
    }

    /// Returns the permission that it needs; `None` if the service decides.
    pub(crate) fn need(self, reads: bool) -> Option<Need> {
        match self {
            Self::Own | Self::OwnName => Some(Need::Nothing),
            Self::Drain(_) if reads => None,
            Self::Resume
            | Self::Release
            | Self::ReleaseHost(_)
            | Self::Override(_)
            | Self::Drain(_) => Some(Need::ChangeCluster),
            Self::List
            | Self::Query
            | Self::Progress
            | Self::Whole
            | Self::Pause
            | Self::Unpause
            | Self::Restart
            | Self::PlainRestart
            | Self::OwnStep
            | Self::OwnOrder
            | Self::OwnDrain => None,
        }
    }

    /// Returns whether it serves a method, and the methods that it does.
    pub(crate) fn serves(self, method: &Method) -> (bool, &'static str) {
        match self {
            Self::List | Self::Own | Self::OwnName => (method == Method::GET, "GET, OPTIONS"),
            Self::Resume
            | Self::Release
            | Self::ReleaseHost(_)
            | Self::Override(_)
            | Self::Query
            | Self::Progress
            | Self::Whole
            | Self::Pause
            | Self::Unpause
            | Self::Restart
            | Self::PlainRestart
            | Self::OwnOrder
            | Self::OwnStep => (method == Method::POST, "POST, OPTIONS"),
            Self::Drain(_) => (
                matches!(*method, Method::GET | Method::PUT),
                "GET, PUT, OPTIONS",
            ),
            Self::OwnDrain => (method == Method::PUT, "PUT, OPTIONS"),
        }
    }
}

/// Handles a request.
pub(crate) async fn handle(
    api: &Arc<ApiState>,
    route: RecordRoute<'_>,
    (source, caller): (&Source, &Principal),
    request: &mut Request<Incoming>,
) -> Reply {
    let denied = match respond(api, route, (source, caller), request).await {
        Ok(reply) => return reply,
        Err(Failure::Invalid(why)) => return reply::invalid_message(&why),
        Err(Failure::Denied(denied)) => denied,
        Err(Failure::Service(RecordError::Denied)) => Denied::Credentials,
        Err(Failure::Service(error)) => return reply::refused_record(&error),
    };
    // Each announcer, hook and lock of a host without a daemon asks once.
    if !matches!(
        route,
        RecordRoute::Own | RecordRoute::OwnName | RecordRoute::OwnOrder
    ) {
        denied.log(source, request);
    }
    reply::denied_message(&denied)
}

async fn respond(
    api: &Arc<ApiState>,
    route: RecordRoute<'_>,
    (source, caller): (&Source, &Principal),
    request: &mut Request<Incoming>,
) -> Result<Reply, Failure> {
    let (service, reports) = (&api.service, &api.administration.reports);
    let own_host = |request: &Request<Incoming>| {
        own_host::identify(api, source, request).map_err(Failure::Denied)
    };
    let reader = super::fleet::to_reader(caller, request);
    let response = match route {
        RecordRoute::List | RecordRoute::Query => {
            let mut overview = if route == RecordRoute::List {
                service.list_records(caller).await?
            } else {
                let query = parse(request).await?;
                service.query_records(caller, &query).await?
            };
            service.add_causes(reports, &mut overview);
            service.add_outputs(reader, reports, &mut overview).await;
            return Ok(reply::json_line(&overview));
        }
        RecordRoute::Progress => {
            let query: ProgressQuery = parse(request).await?;
            let progress = match parse_wait(request.uri().query())? {
                Some(limit) => {
                    Box::pin(service.await_progress(caller, reports, &query, limit)).await?
                }
                None => service.read_progress(caller, reports, &query).await?,
            };
            return Ok(reply::json_line(&progress));
        }
        RecordRoute::Whole => {
            let is_whole = service
                .has_whole_change(caller, parse(request).await?)
                .await?;
            return Ok(reply::json_line(&is_whole));
        }
        RecordRoute::Pause | RecordRoute::Unpause => {
            service
                .set_pause(caller, parse(request).await?, route == RecordRoute::Pause)
                .await?
        }
        RecordRoute::Restart => service.restart(caller, parse(request).await?).await?,
        RecordRoute::PlainRestart => {
            let query = parse(request).await?;
            let results = service.restart_plainly(caller, reports, query).await?;
            return Ok(reply::json_line(&results));
        }
        RecordRoute::ReleaseHost(host) => {
            let released = service.release_host(host).await?;
            if released {
                info!(host, "host released");
            }
            return Ok(reply::json_line(&serde_json::json!({"released": released})));
        }
        RecordRoute::Override(host) => {
            let OverrideOrder { group } = parse(request).await?;
            let response = service.override_wait(host, group).await?;
            info!(host, "wait overridden");
            response
        }
        RecordRoute::Own => return read_own(api, own_host(request)?, request.uri().query()).await,
        RecordRoute::OwnName => {
            let host = own_host(request)?;
            let address = is_address_wanted(request.uri().query()).then(|| {
                service
                    .find_member_address(&host)
                    .or_else(|| super::fleet::to_address(source))
            });
            return Ok(reply_name(host, address.flatten()));
        }
        RecordRoute::OwnStep => {
            let step = parse(request).await?;
            let host = OwnHost {
                name: own_host(request)?,
                instance: own_host::read_instance(request.headers()),
            };
            service.take_step(caller, reports, host, step).await?
        }
        RecordRoute::OwnOrder => {
            let query = parse(request).await?;
            let host = own_host(request)?;
            let clearance = service.read_clearance(caller, reports, host, query).await?;
            return Ok(reply::json_line(&clearance));
        }
        RecordRoute::OwnDrain => {
            let command = parse(request).await?;
            let host = own_host(request)?;
            let mode = parse_drain_mode(request.uri().query())?;
            service
                .drain_own_host(caller, reports, host, command, mode)
                .await?
        }
        RecordRoute::Drain(host) if request.method() != Method::PUT => {
            return Ok(reply::json_line(&service.read_drains(caller, host).await?));
        }
        RecordRoute::Drain(host) => {
            let command: DrainCommand = parse(request).await?;
            let mode = parse_drain_mode(request.uri().query())?;
            let (cause, is_drained) = (command.cause, command.reason.is_some());
            await_primary_check(reports, host, &command, mode).await;
            let response = service.drain(host.to_owned(), command, mode, true).await?;
            if response.verdict == Verdict::Accepted {
                info!(host, ?cause, is_drained, "drain changed");
            }
            response
        }
        RecordRoute::Resume | RecordRoute::Release => {
            let OperatorCommand { group, host, seen } = parse(request).await?;
            let seen = seen.unwrap_or_else(|| service.records_revision());
            let (key, hook) = (group.label(), group.hook.clone());
            let (change, event) = match (route == RecordRoute::Resume, host.clone()) {
                (true, None) => (Change::Resume { group, seen }, "rollout resumed"),
                (false, Some(host)) => (Change::Release { group, host, seen }, "turn released"),
                (true, Some(_)) | (false, None) => {
                    let why = "release needs a host, and resume takes none";
                    return Err(Failure::Invalid(why.to_owned()));
                }
            };
            let response = service.change_records(&change).await?;
            info!(key, hook, host, "{event}");
            response
        }
    };
    Ok(reply::json_line(&response))
}

/// Returns the time for which a request wants to wait for the outcome of a change.
fn parse_wait(query: Option<&str>) -> Result<Option<Duration>, Failure> {
    let Some(text) = query.and_then(|query| find_parameter(query, "waitMs")) else {
        return Ok(None);
    };
    let invalid = |_| Failure::Invalid("waitMs must be a number of milliseconds".to_owned());
    let limit = Duration::from_millis(text.parse().map_err(invalid)?);
    Ok(Some(limit.min(WAIT_MAX)))
}

/// Returns whether a request for the name also asks for the address, for which a worker may need DNS.
pub(in crate::http) fn is_address_wanted(query: Option<&str>) -> bool {
    has_pair(query, "address=true")
}

/// Responds with the name of the caller's host.
pub(in crate::http) fn reply_name(host: String, address: Option<String>) -> Reply {
    reply::json_line(&OwnName { host, address })
}

/// Responds with the records of a host. With `wait=true` the head is sent at once, as that of a watch is.
async fn read_own(
    api: &Arc<ApiState>,
    host: String,
    query: Option<&str>,
) -> Result<Reply, Failure> {
    let find = |wanted| find_parameter(query.unwrap_or_default(), wanted);
    if find("wait").is_none_or(|wait| wait == "false") {
        let own = api.service.read_own_records(&host).await?;
        return Ok(reply::json_line(&own));
    }
    let after = find("after").and_then(|after| after.parse().ok());
    let after = after.ok_or_else(|| Failure::Invalid("wait needs after, a revision".to_owned()))?;
    let turn = find("turn")
        .map(|json| serde_json::from_str(&json))
        .transpose();
    let turn = turn.map_err(|error| Failure::Invalid(format!("invalid turn: {error}")))?;
    let is_long = find("long").is_some_and(|long| long == "true");
    // `long=true` is for a client that has another way to notice a lost request.
    let limit = if is_long {
        api.service.find_idle_interval(&host, turn.as_ref())
    } else {
        WAIT_MAX
    };

    api.service.catch_up_with(after).await?;
    let (service, mut stop) = (Arc::clone(&api.service), api.policy.stop.clone());
    let records = stream::once(async move {
        let waiting = async {
            match turn {
                Some(watch) => json::encode_line(&service.wait_for_turn(host, watch, limit).await),
                None => json::encode_line(&service.wait_for_drains(&host, after, limit).await),
            }
        };
        tokio::select! {
            json = waiting => json,
            _ = stop.wait_for(|stop| *stop) => Bytes::from_static(b"\n"),
        }
    });
    let reply = reply::json(Bytes::new()).map(|_| Body::stream(Box::pin(records)));
    Ok(reply::unbuffered(reply))
}

fn parse_drain_mode(query: Option<&str>) -> Result<DrainMode, Failure> {
    let mut pairs = query.unwrap_or_default().split('&');
    match pairs.find_map(|pair| pair.strip_prefix("mode=")) {
        None | Some("wait") => Ok(DrainMode::Wait),
        Some("try") => Ok(DrainMode::Try),
        Some("force") => Ok(DrainMode::Force),
        Some(other) => Err(Failure::Invalid(format!(
            "invalid mode {other:?}: use wait, try or force"
        ))),
    }
}

async fn parse<T: DeserializeOwned>(request: &mut Request<Incoming>) -> Result<T, Failure> {
    let body = body::read_message(request, BODY_BYTES_MAX).await;
    let body =
        body.map_err(|_| Failure::Invalid("the body is too long, or incomplete".to_owned()))?;
    serde_json::from_slice(&body)
        .map_err(|error| Failure::Invalid(format!("invalid body: {error}")))
}
