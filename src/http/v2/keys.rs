//! `/v2/keys`: reading, writing and watching.

use std::sync::Arc;
use std::time::Instant;

use hyper::body::Incoming;
use hyper::{Method, Request};

use super::nodes::Clock;
use super::params::{Operation, Rejection};
use super::{idempotency, watching};
use crate::access::Caller;
use crate::consensus::{AppliedState, Written};
use crate::http::auth::denied::Denied;
use crate::http::http1::body;
use crate::http::ops::observed;
use crate::http::reply::{self, Reply};
use crate::http::rights::Permitted;
use crate::http::{Pages, rights};
use crate::store::{Check, Code, Command, Error, Outcome, Path};

/// How often a write is proposed while the access rules change.
const ATTEMPTS_MAX: u32 = 5;

/// Answer a request for `key`.
pub(crate) async fn answer(
    pages: &Arc<Pages>,
    caller: Caller,
    key: &str,
    request: &mut Request<Incoming>,
) -> Reply {
    let operation = match parse(pages, key, request).await {
        Ok(operation) => operation,
        Err(rejection) => return reply::rejected(rejection, pages.index()),
    };
    if let Operation::Read { linearizable, .. } | Operation::Watch { linearizable, .. } = operation
        && let Err(reply) = wait(pages, linearizable).await
    {
        return reply;
    }
    let check = |applied: &_| rights::check(applied, &caller, &operation, key.ends_with('/'));
    match operation {
        Operation::Write(ref command) => {
            let command = match idempotency::read_key(request.headers()) {
                Ok(key) => idempotency::once(key, command.clone()),
                Err(rejection) => return reply::rejected(rejection, pages.index()),
            };
            let permit = || {
                let Permitted { answer, check } = check(&pages.handle.applied())?;
                Some((check, move |result| rights::conceal(answer, result)))
            };
            Box::pin(write(pages, &command, permit)).await
        }
        Operation::Read {
            ref path,
            recursive,
            hidden,
            ..
        } => {
            let may_read = |applied: &_| check(applied).is_some();
            read(pages, &caller, path, (recursive, hidden), may_read)
        }
        Operation::Watch {
            ref interest,
            stream,
            since,
            ..
        } => {
            let rules = {
                let applied = pages.handle.applied();
                if check(&applied).is_none() {
                    return reply::denied(&Denied::Credentials, applied.store.index());
                }
                applied.store.access().clone()
            };
            let head_only = *request.method() == Method::HEAD;
            Box::pin(watching::answer(
                pages,
                (caller, rules, interest.clone()),
                stream,
                since,
                head_only,
            ))
            .await
        }
    }
}

async fn parse(
    pages: &Pages,
    key: &str,
    request: &mut Request<Incoming>,
) -> Result<Operation, Rejection> {
    let path = Path::parse(key).map_err(|error| Rejection::Form(error.to_string()))?;
    let params = body::params(request, &pages.policy.limits).await?;
    params.into_operation(request.method(), path)
}

/// If `linearizable`, wait until everything committed before is applied here.
async fn wait(pages: &Pages, linearizable: bool) -> Result<(), Reply> {
    if !linearizable {
        return Ok(());
    }
    let waited = pages.handle.barrier().await;
    waited.map_err(|refused| reply::refused(refused, pages.index()))
}

fn read(
    pages: &Pages,
    caller: &Caller,
    path: &Path,
    (recursive, hidden): (bool, bool),
    may_read: impl Fn(&AppliedState) -> bool,
) -> Reply {
    let (found, position, clock) = {
        let applied = pages.handle.applied();
        let store = &applied.store;
        if !may_read(&applied) {
            return reply::denied(&Denied::Credentials, store.index());
        }
        let found = store.get(path);
        let found = found.map(|found| found.readable_by(caller, store.access()));
        (found, applied.position(), Clock::new(&applied))
    };
    match found {
        Ok(found) => reply::listing(found.with_hidden(hidden), recursive, position, clock),
        Err(error) => reply::error(&error),
    }
}

/// Write what `permit` allows. It returns what it allows it by, and a function that leaves of the result what the caller may
/// see. If that is no longer so when the command is applied, it is checked again.
pub(crate) async fn write<C>(
    pages: &Pages,
    command: &Command,
    permit: impl Fn() -> Option<(Check, C)>,
) -> Reply
where
    C: FnOnce(Result<Outcome, Error>) -> Result<Outcome, Error>,
{
    let started = Instant::now();
    let (mut attempt, mut outdated) = (1, None);
    let mut reply = loop {
        let Some((check, conceal)) = permit() else {
            let rules = pages.handle.applied().store.access_hash();
            return match outdated {
                // Under other rules, perhaps nobody looked at the credentials.
                Some((earlier, error)) if earlier != rules => reply::error(&error),
                Some(_) | None => reply::denied(&Denied::Credentials, pages.index()),
            };
        };
        let command = Command::Checked {
            check,
            command: Box::new(command.clone()),
        };
        let Written { result, position } = match pages.handle.write(command).await {
            Ok(written) => written,
            Err(refused) => break reply::refused(refused, pages.index()),
        };
        match conceal(result) {
            Ok(outcome) => {
                let clock = Clock::new(&pages.handle.applied());
                break reply::written(&outcome, position, &clock);
            }
            Err(error) if error.code == Code::RulesChanged && attempt < ATTEMPTS_MAX => {
                (attempt, outdated) = (attempt + 1, Some((check.rules, error)));
            }
            Err(error) => break reply::error(&error),
        }
    };
    observed::note_cluster_wait(&mut reply, started);
    reply
}
