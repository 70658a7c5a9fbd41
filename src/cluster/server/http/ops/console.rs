//! `/mod/dashboard/`: the files of the console, and the keys that it masks.

use hyper::HeaderMap;
use hyper::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;

use crate::console::{self, File};
use crate::http::ApiState;
use crate::http::reply::{self, Reply};

/// The path of the page.
const PAGE: &str = "/mod/dashboard/";

/// Serves the root: a browser is redirected to the console, and other clients get 404.
pub(crate) fn root(request: &HeaderMap) -> Reply {
    let accept = request.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    if accept.is_some_and(console::prefers_html) {
        reply::redirect(PAGE).unwrap_or_else(reply::not_found)
    } else {
        reply::not_found()
    }
}

/// Serves a path below `/mod/dashboard`.
pub(crate) fn handle(name: &str, request: &HeaderMap) -> Reply {
    match name.strip_prefix('/') {
        None => reply::redirect(PAGE).unwrap_or_else(reply::not_found),
        Some(name) => File::find(name).map_or_else(reply::not_found, |file| send(file, request)),
    }
}

/// Lists the secret keys and prefixes of both keyspaces, as far as they concern the caller.
pub(crate) fn list_secrets(api: &ApiState, caller: &Principal) -> Reply {
    let marks = serde_json::json!({
        "v2": api.service.list_secret_marks(caller, Api::V2),
        "v3": api.service.list_secret_marks(caller, Api::V3),
    });
    reply::json(marks.to_string().into_bytes())
}

/// Sends a file, or reports that the browser has it. The browser asks each time, so that a page never runs with the
/// scripts of another version.
fn send(file: &File, request: &HeaderMap) -> Reply {
    let tag = file.entity_tag();
    let known = request
        .get(IF_NONE_MATCH)
        .and_then(|tags| tags.to_str().ok());
    let mut reply = if known.is_some_and(|tags| tags.contains(&tag)) {
        reply::not_modified()
    } else {
        reply::text(file.text)
    };
    let headers = reply.headers_mut();
    if let Ok(tag) = HeaderValue::try_from(tag) {
        headers.insert(ETAG, tag);
    }
    for (name, value) in [
        (CONTENT_TYPE, file.content_type),
        (CACHE_CONTROL, "no-cache"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, console::CONTENT_SECURITY_POLICY),
        (REFERRER_POLICY, "no-referrer"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    reply
}
