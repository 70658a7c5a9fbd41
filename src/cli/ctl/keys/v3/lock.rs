//! `etcdctl v3 lock` and `elect`.
//!
//! As in etcd's library, each contender has the key `NAME/LEASE`, and the one with the lowest creation revision is first.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgMatches, Command};
use tokio::time::sleep;

use oxetcd_agent::drain::{CHECK_TIMEOUT, DrainWatch};
use oxetcd_agent::lock::{
    Contender, Holder, JobScope, LockError, Loss, Rivals, Signals, TieBreak, clock, end_of,
    publish, report, stop_margin,
};
use oxetcd_base::api::Api;
use oxetcd_base::proto::{
    KeyValue, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RangeResponse,
    SortOrder, WatchCreateRequest,
};
use oxetcd_client::Client;
use oxetcd_client::report::Publisher;
use oxetcd_client::v3::{self, Watch, WatchEvent};
use oxetcd_fleet::report::{HOLDING, Level};
use oxetcd_system::host::stderr;

use super::failure::Failure;
use super::grants::Grant;
use super::lease::{RENEWAL_TIMEOUT_MAX, RETRY_AFTER};
use super::{Context, Outcome, bytes_arg, describe, read_bytes, read_number, ttl_arg};
use crate::Exit;
use crate::frame::args;
use crate::host::drain::watch_drains;

/// The TTL of a candidate, and of a lock with `--ttl 0`, in seconds.
const SESSION_TTL: i64 = 60;

pub(super) fn lock_command() -> Command {
    describe("lock", "Acquire a lock, and hold it while a command runs or until a signal.", 0)
        .after_help(
            "Example: etcdctl v3 lock /locks/backup -- sh -c 'backup --fence $ETCD_LOCK_REV'\n\
             \n\
             COMMAND has the variables ETCD_LOCK_KEY and ETCD_LOCK_REV, and its exit status is passed on. If the lock can no \
             longer be renewed, or its key is deleted, the command's process group gets SIGTERM, and SIGKILL at the latest when \
             the lock may expire. A drain of this host only causes a warning; see with-lock. The command also waits for a holder \
             of the same name in the v2 keyspace.",
        )
        .args([
            bytes_arg("name", "NAME", "Name of the lock.").required(true),
            bytes_arg("command", "COMMAND", "Command to run, with its arguments.").num_args(1..),
            ttl_arg("Time to live of the lock's lease, in seconds or with a unit.").default_value("10"),
        ])
}

pub(super) fn elect_command() -> Command {
    describe(
        "elect /service/leader node1",
        "Campaign in an election and lead until a signal, or observe it.",
        0,
    )
    .args([
        bytes_arg("name", "NAME", "Name of the election.").required(true),
        bytes_arg("proposal", "PROPOSAL", "Value to publish as the leader.")
            .required_unless_present("listen"),
        args::switch("listen", "Print each leader and its value.")
            .short('l')
            .conflicts_with("proposal"),
    ])
}

pub(super) fn lock(context: &Context, matches: &ArgMatches) -> Outcome {
    let ttl = Some(read_number(matches, "ttl")).filter(|ttl| *ttl > 0);
    let words = args::read_command(matches);
    contend(
        context,
        &read_prefix(matches),
        None,
        ttl.unwrap_or(SESSION_TTL),
        &words,
    )
}

pub(super) fn elect(context: &Context, matches: &ArgMatches) -> Outcome {
    let prefix = read_prefix(matches);
    match read_bytes(matches, "proposal") {
        Some(proposal) => contend(context, &prefix, Some(proposal), SESSION_TTL, &[]),
        None => listen(context, &prefix),
    }
}

fn listen(context: &Context, prefix: &Bytes) -> Outcome {
    let context = &context.with_grants(vec![Grant::read(prefix, &v3::prefix_end(prefix))]);
    context.run(async |session| {
        let mut signals = Signals::interrupts().map_err(Exit::from)?;
        tokio::select! {
            _ = signals.next() => Ok(()),
            ended = observe(context, &session.client, prefix) => ended,
        }
    })
}

fn read_prefix(matches: &ArgMatches) -> Bytes {
    [&read_bytes(matches, "name").unwrap_or_default()[..], b"/"]
        .concat()
        .into()
}

/// Waits to be first. Then runs the command, or prints the key and waits for a signal. A lock has no `proposal`.
fn contend(
    context: &Context,
    prefix: &Bytes,
    proposal: Option<Bytes>,
    ttl: i64,
    words: &[OsString],
) -> Outcome {
    let name = String::from_utf8_lossy(prefix.trim_suffix(b"/"));
    let is_lock = proposal.is_none();
    if is_lock {
        report(&format!("waiting for {name}"));
    }

    let context = &context.with_grants(vec![Grant::write(prefix, &v3::prefix_end(prefix))]);
    context.run(async |session| {
        let (client, mut signals) = (&session.client, Signals::interrupts().map_err(Exit::from)?);
        let grant = LeaseGrantRequest { ttl, id: 0 };
        let lease = tokio::select! {
            _ = signals.next() => return Err(canceled()),
            lease = persist(client, &grant) => lease?,
        };
        let put = PutRequest {
            key: [&prefix[..], format!("{:x}", lease.id).as_bytes()].concat().into(),
            value: proposal.unwrap_or_default(),
            lease: lease.id,
            ..PutRequest::default()
        };
        let ttl = Duration::from_secs(lease.ttl.unsigned_abs());
        let mut expiry = pin!(renew(client, lease.id, ttl));
        let mut is_lost = false;
        let publisher = Publisher::start(&session.client);
        let drain = watch_drains(session).without_warning();
        publish(&publisher, &name, "waiting", Level::Ok);
        let acquiring = async {
            let own = wait_until_first(client, prefix, &put).await?;
            if !is_lock {
                return Ok(own);
            }
            let _ = drain.check(CHECK_TIMEOUT).await;
            let rivals = Rivals::new(&session.client, Api::V3, &name, ttl);
            let own = wait_for_rivals(client, own, rivals).await;
            own.inspect(|_| report(&format!("holding {name}")))
        };
        let holding = async {
            let own = tokio::select! {
                _ = signals.next() => return Err(canceled()),
                _ = &mut expiry => return Err(expired()),
                own = Box::pin(acquiring) => own?,
            };
            publish(&publisher, &name, HOLDING, Level::Ok);

            let keeping = async {
                let loss = tokio::select! {
                    time_left = &mut expiry => Loss { error: LockError::NotRenewed(name.to_string(), None), time_left },
                    () = Box::pin(wait_for_removal(client, &put.key)) => {
                        Loss { error: LockError::Removed(name.to_string()), time_left: stop_margin(ttl) }
                    }
                };
                is_lost = true;
                loss
            };
            if let Some((program, arguments)) = words.split_first() {
                let command = to_command(context, program, arguments, &own);
                let ignored_drain = DrainWatch::disabled();
                let running = Holder::run(command, JobScope::Command, keeping, &mut signals, &ignored_drain);
                return to_outcome(Box::pin(running).await.map_err(Exit::from)?);
            }

            context.printer.print(&own)?;
            tokio::select! {
                _ = signals.next() => Ok(()),
                _ = keeping => Err(expired()),
            }
        };
        let outcome = tokio::select! {
            biased;
            never = Box::pin(warn_of_drain(&drain, &name)) => never,
            outcome = holding => outcome,
        };
        if is_lost {
            // Send no further request, because the exit tells the caller of the loss, and the cluster may not respond.
            return outcome;
        }

        let released = client.call(&LeaseRevokeRequest { id: lease.id }).await;
        publisher.finish().await;
        outcome.and(released.map(drop).map_err(|error| Failure::from(error).during("release the lock")))
    })
}

/// Warns of each drain of this host, once a check has succeeded. Never returns.
async fn warn_of_drain<T>(drain: &DrainWatch, name: &str) -> T {
    let warning = async {
        loop {
            let reason = drain.drained().await;
            stderr::line(format_args!(
                "warning: the lock {name} ignores that {reason}; 'etcdctl with-lock' obeys drains"
            ));
            drain.resumed().await;
        }
    };
    let following = async {
        let _ = drain.subscribe().changed().await;
        drain.follow().await
    };
    tokio::select! {
        never = warning => never,
        never = following => never,
    }
}

fn canceled() -> Failure {
    Exit::usage("context canceled").into()
}

fn expired() -> Failure {
    Exit::refused("session expired").into()
}

/// Renews a lease until it has ended, or may soon expire. Returns the time that is left until it may expire.
async fn renew(client: &Client, id: i64, ttl: Duration) -> Duration {
    let mut renewed_at = clock::now();
    loop {
        clock::sleep_until(renewed_at + ttl / 3).await;

        let deadline = renewed_at + ttl;
        let limit = (deadline - stop_margin(ttl)).saturating_sub(clock::now());
        match clock::timeout(limit, renew_once(client, id, ttl)).await {
            Some(Some(sent_at)) => renewed_at = sent_at,
            Some(None) | None => return deadline.saturating_sub(clock::now()),
        }
    }
}

/// Repeats a renewal until it is confirmed, and returns when that one was sent. Returns `None` if the lease has ended.
async fn renew_once(client: &Client, id: i64, ttl: Duration) -> Option<Duration> {
    let mut has_warned = false;
    loop {
        let sent_at = clock::now();
        match client
            .keep_alive(id, (ttl / 6).min(RENEWAL_TIMEOUT_MAX))
            .await
        {
            Ok(renewed) if renewed.ttl > 0 => return Some(sent_at),
            Ok(_) => return None,
            Err(error) if !error.is_transient() && !has_warned => {
                has_warned = true;
                stderr::line(format_args!(
                    "warning: the cluster refused to renew the lease: {error}"
                ));
            }
            Err(_) => {}
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Returns when `key` no longer exists. While the key cannot be read, the renewals of its lease decide.
async fn wait_for_removal(client: &Arc<Client>, key: &Bytes) {
    let read = RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    };
    loop {
        if let Ok(found) = client.call(&read).await {
            if found.kvs.is_empty() {
                return;
            }

            let request = WatchCreateRequest {
                key: key.clone(),
                start_revision: revision_of(&found) + 1,
                ..WatchCreateRequest::default()
            };
            let changes = next_changes(&mut Watch::resume(client.clone(), request)).await;
            if changes.is_ok_and(|revisions| !revisions.is_empty()) {
                continue;
            }
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Makes a call until it does not fail for an outage. A second put of a key keeps its place, and a surplus
/// lease expires.
async fn persist<C: v3::Call>(client: &Client, request: &C) -> Result<C::Response, v3::Error> {
    loop {
        match client.call(request).await {
            Err(error) if error.is_transient() => sleep(RETRY_AFTER).await,
            called => return called,
        }
    }
}

/// Joins the queue, and returns the own key once no older one is left.
async fn wait_until_first(
    client: &Arc<Client>,
    prefix: &Bytes,
    put: &PutRequest,
) -> Outcome<RangeResponse> {
    persist(client, put).await?;
    let read_own = RangeRequest {
        key: put.key.clone(),
        ..RangeRequest::default()
    };
    let own = persist(client, &read_own)
        .await?
        .kvs
        .pop()
        .ok_or_else(expired)?;
    // Revisions of keys begin at 2, so the limit is never 0, which is none.
    let ahead = RangeRequest {
        max_create_revision: own.create_revision - 1,
        ..end_of(prefix, SortOrder::Descend)
    };
    loop {
        let mut found = persist(client, &ahead).await?;
        let Some(KeyValue { key, .. }) = found.kvs.pop() else {
            let own = persist(client, &read_own).await?;
            return Some(own)
                .filter(|own| !own.kvs.is_empty())
                .ok_or_else(expired);
        };
        let request = WatchCreateRequest {
            key,
            start_revision: revision_of(&found) + 1,
            ..WatchCreateRequest::default()
        };
        next_changes(&mut Watch::resume(client.clone(), request)).await?;
    }
}

/// Waits until the v2 keyspace has no holder, and returns the own key as etcd's program would have written it.
async fn wait_for_rivals(
    client: &Client,
    mut own: RangeResponse,
    mut rivals: Rivals,
) -> Outcome<RangeResponse> {
    let mut turn = TieBreak::Wait;
    loop {
        let found = own.kvs.first_mut().ok_or_else(expired)?;
        if turn == TieBreak::Run {
            found.value.clear();
            return Ok(own);
        }
        let (key, id) = (found.key.clone(), found.create_revision.unsigned_abs());
        turn = rivals.check(&Contender::new(id, &found.value)).await;
        if let TieBreak::Yield(note) = &turn {
            let put = PutRequest {
                key: key.clone(),
                value: note.clone().into(),
                // So it fails for a removed key, instead of creating it at the end of the queue.
                ignore_lease: true,
                ..PutRequest::default()
            };
            persist(client, &put).await?;
        }
        own = persist(
            client,
            &RangeRequest {
                key,
                ..RangeRequest::default()
            },
        )
        .await?;
    }
}

fn revision_of(response: &RangeResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

/// Returns the revisions of the next events; none if the watch has ended and the keys must be read again.
async fn next_changes(watch: &mut Watch) -> Outcome<Vec<i64>> {
    loop {
        match watch.next().await {
            Ok(WatchEvent::Events(response)) => {
                let keys = response.events.into_iter().filter_map(|event| event.kv);
                return Ok(keys.map(|kv| kv.mod_revision).collect());
            }
            Ok(_) => {}
            Err(error) if error.is_compacted() || error.is_transient() => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Prints the first key of a queue whenever it changes.
async fn observe(context: &Context, client: &Arc<Client>, prefix: &Bytes) -> Outcome {
    let mut shown = Vec::new();
    let mut show = |found: RangeResponse| {
        if found.kvs.is_empty() || found.kvs == shown {
            return Ok(());
        }
        shown.clone_from(&found.kvs);
        context.printer.print(&RangeResponse {
            more: false,
            count: 0,
            ..found
        })
    };
    let first = end_of(prefix, SortOrder::Ascend);
    loop {
        let found = persist(client, &first).await?;
        let request = WatchCreateRequest {
            key: first.key.clone(),
            range_end: first.range_end.clone(),
            start_revision: revision_of(&found) + 1,
            ..WatchCreateRequest::default()
        };
        show(found)?;
        let mut watch = Watch::resume(client.clone(), request);
        while let revisions = next_changes(&mut watch).await?
            && !revisions.is_empty()
        {
            for revision in revisions {
                match persist(
                    client,
                    &RangeRequest {
                        revision,
                        ..first.clone()
                    },
                )
                .await
                {
                    Err(error) if error.is_compacted() => show(persist(client, &first).await?)?,
                    found => show(found?)?,
                }
            }
        }
    }
}

/// Returns the command to run under the lock whose key is `own`.
fn to_command(
    context: &Context,
    program: &OsStr,
    arguments: &[OsString],
    own: &RangeResponse,
) -> std::process::Command {
    let key = own.kvs.first().map_or(&[][..], |kv| &kv.key);
    let mut command = context.command(program).into_std();
    command
        .args(arguments)
        .env("ETCD_LOCK_KEY", OsStr::from_bytes(key))
        .env("ETCD_LOCK_REV", revision_of(own).to_string())
        .stdin(Stdio::null());
    command
}

/// Converts the exit status of the command as etcd's program does.
fn to_outcome(status: ExitStatus) -> Outcome {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    match code.unwrap_or(u8::MAX) {
        0 => Ok(()),
        code => Err(Failure {
            own: Box::new(Exit::plain(code, "")),
            status: code,
            may_lack_quorum: false,
            is_denied: false,
            reason: status.to_string().replace(':', ""),
        }),
    }
}
