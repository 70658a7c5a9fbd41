//! The two ways to run a command: as `etcdctl v3 COMMAND`, or with the connection and the exit statuses of etcd's program.

use std::ffi::OsStr;
use std::io;
use std::time::Duration;

use clap::ArgMatches;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use oxetcd_agent::hook::use_own_api;
use oxetcd_client::{Cause, Client};
use oxetcd_system::host::stderr;
use oxetcd_system::net::ConnectError;

use super::failure::{DEADLINE_EXCEEDED, Failure, Outcome, Status};
use super::grants::{self, Grant};
use super::print::Printer;
use super::read_bytes;
use crate::GlobalOptions;
use crate::frame::mode::Mode;
use crate::frame::session::{self, Session};
use crate::frame::terminal::unreachable;

/// The default of `--command-timeout`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of the calls that have none in etcd's program.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// The default of `--dial-timeout`.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before the members are tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The kind of a command, which decides how long it waits by default.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Span {
    /// It is limited by `--command-timeout`.
    Short,
    /// It has no limit in etcd's program.
    Long,
    /// It runs until it is stopped, and waits for the first member as long.
    Endless,
}

/// The settings of a command.
pub(super) struct Context {
    pub(super) global: GlobalOptions,
    pub(super) printer: Printer,
    span: Span,
    /// The rights that the command needs, which a refusal then names.
    grants: Vec<Grant>,
}

impl Context {
    pub(super) fn new(global: &GlobalOptions, printer: Printer) -> Self {
        Self {
            global: global.clone(),
            printer,
            span: Span::Short,
            grants: Vec::new(),
        }
    }

    pub(super) fn with_span(&self, span: Span) -> Self {
        Self {
            span,
            ..Self::new(&self.global, self.printer)
        }
    }

    pub(super) fn with_grants(&self, grants: Vec<Grant>) -> Self {
        Self {
            grants,
            ..self.with_span(self.span)
        }
    }

    /// Returns the timeout of a call in etcd's program.
    fn call_timeout(&self) -> Duration {
        let given = self.global.total_timeout.or(self.global.timeout);
        given.unwrap_or(match self.span {
            Span::Short => COMMAND_TIMEOUT,
            Span::Long | Span::Endless => LONG_TIMEOUT,
        })
    }

    /// Returns a command to start. Under `etcdctl v3` it has our meaning of `etcdctl`, as that of a hook does.
    pub(super) fn command(&self, program: &OsStr) -> Command {
        let mut command = Command::new(program);
        if !self.global.is_etcd_command && self.global.mode == Mode::Etcd {
            use_own_api(&mut command);
        }
        command
    }

    /// Refuses an empty key without `--from-key`, as an unset variable gives it. In etcd's program, such a range begins at
    /// the lowest key.
    pub(super) fn refuse_empty_key(&self, matches: &ArgMatches) -> Outcome {
        let is_empty = read_bytes(matches, "key").is_some_and(|key| key.is_empty());
        if is_empty && !matches.get_flag("from-key") && !self.global.is_etcd_command {
            return Err(Status::BadArguments.usage(
                "the key is empty, so nothing was changed; name the first key, or for all keys, write --from-key ''",
            ));
        }
        Ok(())
    }

    /// Connects to the cluster, and does `work`.
    pub(super) fn run(&self, work: impl AsyncFnOnce(&Session) -> Outcome) -> Outcome {
        self.run_unconnected(async |session| {
            if self.global.is_etcd_command {
                self.connect(&session.client).await?;
            } else {
                session.sync_v3().await?;
            }

            match work(session).await {
                Err(failure) => Err(Box::pin(self.suggest_grants(session, failure)).await),
                Ok(()) => Ok(()),
            }
        })
    }

    /// Adds the grants that a caller lacks to its refusal. A user who has logged in may have several roles, and gets no hint.
    async fn suggest_grants(&self, session: &Session, mut failure: Failure) -> Failure {
        if !failure.is_denied || self.grants.is_empty() || session.has_user() {
            return failure;
        }

        if let Some(hint) = grants::suggest(&session.client, &self.grants).await {
            failure.reason = format!("{}\n{hint}", failure.reason);
            *failure.own = failure.own.with_note(&hint);
        }
        failure
    }

    /// Does `work`, which makes its own connections.
    pub(super) fn run_unconnected(&self, work: impl AsyncFnOnce(&Session) -> Outcome) -> Outcome {
        let mut global = self.global.clone();
        if global.is_etcd_command {
            // As in etcd, `--command-timeout` limits each call.
            (global.timeout, global.total_timeout) = (Some(self.call_timeout()), None);
        }
        let limit = global.total_timeout.filter(|_| self.span != Span::Endless);
        session::block_on(limit, async { work(&Session::new(&global)).await })
    }

    /// Waits for a member, as etcd's program does, and logs in.
    pub(super) async fn connect(&self, client: &Client) -> Outcome {
        let global = &self.global;
        let (status, limit) = match global.credentials {
            Some(_) => (
                Status::BadConnection,
                global.dial_timeout.unwrap_or(DIAL_TIMEOUT),
            ),
            None => (Status::Error, self.call_timeout()),
        };
        let is_endless = self.span == Span::Endless && global.credentials.is_none();
        let (deadline, mut has_warned) = (Instant::now() + limit, false);
        while let Err(error) = client.find_member(limit).await {
            let is_final = is_final(&error);
            let is_late = Instant::now() + RETRY_AFTER >= deadline;
            if is_final || is_late && !is_endless {
                let exit =
                    unreachable::explain_v3(&error, &global.tls, global.site.is_some()).await;
                let mut failure = Failure::from(exit);
                if !is_final {
                    failure.may_lack_quorum = true;
                    failure.reason = format!("{DEADLINE_EXCEEDED}\n{}", failure.reason);
                }
                return Err(status.of(failure));
            }
            if is_endless && !std::mem::replace(&mut has_warned, true) {
                stderr::line(format_args!("warning: waiting for a member: {error}"));
            }
            sleep(RETRY_AFTER).await;
        }
        let logged_in = client.log_in_now().await;
        logged_in.map_err(|error| Status::BadConnection.of(error))
    }
}

/// Returns whether waiting is of no use, since the TLS handshake failed at each member.
fn is_final(error: &oxetcd_client::Error) -> bool {
    let is_tls = |cause: &Cause| {
        matches!(
            cause,
            Cause::Connect(ConnectError::Tls(io::ErrorKind::InvalidData, _))
        )
    };
    matches!(error, oxetcd_client::Error::NoMember(tried) if tried.iter().all(|(_, cause)| is_tls(cause)))
}
