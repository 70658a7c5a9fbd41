//! `/v2/keys`: reading, writing and watching.

use std::sync::Arc;
use std::time::Instant;

use hyper::Request;
use hyper::body::Incoming;

use oxetcd_base::access::Principal;
use oxetcd_store::{Command, Path};

use super::nodes::{ValueForm, WriteForm};
use super::params::{Operation, Rejection};
use super::{idempotency, watching};
use crate::http::auth::author;
use crate::http::http1::body;
use crate::http::ops::observed;
use crate::http::reply::{self, Reply};
use crate::http::route::Route;
use crate::http::{ApiState, Port, Source};
use crate::service::keys::kv::WriteAuthor;
use crate::service::{Scope, WatchRequest};

/// Handles a request for `key`. Large futures are boxed, because this one is moved several times for each request.
pub(crate) async fn handle(
    api: &Arc<ApiState>,
    port: &Port,
    source: &Source,
    key: &str,
    request: &mut Request<Incoming>,
) -> Reply {
    let mut caller = Principal::Anonymous;
    let is_identified = api.service.has_access_control();
    if is_identified {
        caller = match Box::pin(api.identify(port, source, Route::Keys(key), request)).await {
            Ok(caller) => caller,
            Err(reply) => return reply,
        };
    }

    let (operation, omits_nodes) = match parse(api, key, request).await {
        Ok(parsed) => parsed,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };

    if let Operation::Read { linearizable, .. } | Operation::Watch { linearizable, .. } = operation
        && linearizable
    {
        if let Err(refused) = api.service.barrier().await {
            return reply::refused(refused, api.index());
        }

        // Check again, because a lagging member may only have learned during the barrier that access control is on.
        if !is_identified && api.service.has_access_control() {
            caller = match Box::pin(api.identify(port, source, Route::Keys(key), request)).await {
                Ok(caller) => caller,
                Err(reply) => return reply,
            };
        }
    }

    let scope = if key.ends_with('/') {
        Scope::Directory
    } else {
        Scope::Key
    };
    let form = ValueForm::from_request(request);
    match operation {
        Operation::Write(ref command) => match idempotency::read_key(request.headers()) {
            Ok(key) => {
                let headers = request.headers();
                let extensions = request.extensions();
                let author = || author::describe(api, source, &caller, headers, extensions);
                Box::pin(write(
                    api,
                    &caller,
                    command,
                    scope,
                    key.as_deref(),
                    WriteForm {
                        values: form,
                        omits_nodes,
                    },
                    WriteAuthor {
                        describe: &author,
                        asks_for_change: author::asks_for_change(headers),
                    },
                ))
                .await
            }
            Err(rejection) => reply::rejected(rejection, api.index()),
        },
        Operation::Read {
            path,
            recursive,
            hidden,
            ..
        } => match api.service.read(&caller, &path, scope) {
            Ok(read) => reply::listing(
                read.value.with_hidden(hidden),
                recursive,
                form,
                read.position,
                read.clock,
            ),
            Err(error) => reply::service_error(&error, api.index()),
        },
        Operation::Watch {
            interest,
            stream,
            since,
            ..
        } => {
            let options = watching::Options::from_request(request);
            let watch = WatchRequest {
                interest,
                scope,
                stream,
                since,
            };
            Box::pin(watching::handle(api, caller, watch, options)).await
        }
    }
}

/// Returns the operation of a request, and whether it has `noValueOnSuccess`.
async fn parse(
    api: &ApiState,
    key: &str,
    request: &mut Request<Incoming>,
) -> Result<(Operation, bool), Rejection> {
    let path = Path::parse(key).map_err(|error| Rejection::Form(error.to_string()))?;
    let params = body::params(request, &api.policy.limits).await?;
    let omits_nodes = params.omits_nodes();
    Ok((params.into_operation(request.method(), path)?, omits_nodes))
}

/// Commits a write or a transaction, and returns the response.
pub(super) async fn write(
    api: &ApiState,
    caller: &Principal,
    command: &Command,
    scope: Scope,
    idempotency_key: Option<&[u8]>,
    form: WriteForm,
    author: WriteAuthor<'_>,
) -> Reply {
    let started = Instant::now();
    let mut reply = match api
        .service
        .write(caller, command, scope, idempotency_key, author)
        .await
    {
        Ok(written) => reply::written(&written.value, form, written.position, &written.clock),
        Err(error) => reply::service_error(&error, api.index()),
    };

    observed::note_cluster_wait(&mut reply, started);
    reply
}
