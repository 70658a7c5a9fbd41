//! Logs the warnings about the settings of a hook that starts.

use std::rc::Rc;
use std::sync::Arc;

use oxetcd_client::{Client, Request};
use oxetcd_hookfile::schema::advice::list_advice;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::warnings::list_warnings_without_rollouts;

use crate::hook::status::notify::Notify;

/// Logs the warnings. If they advise `rollout`, it first asks in the background whether the server has that.
pub(super) fn log_warnings(name: &str, hook: &Hook, client: &Arc<Client>, notify: &Rc<Notify>) {
    let (name, notify) = (name.to_owned(), Rc::clone(notify));
    let log = move |warnings: Vec<String>| {
        for warning in warnings {
            notify.log(Some(&name), &format!("warning: {warning}"));
        }
    };

    let with_rollouts = hook.list_warnings();
    let without_rollouts = list_warnings_without_rollouts(hook);
    let advice = Vec::from_iter(list_advice(hook).into_iter().map(|advice| advice.text));
    if with_rollouts == without_rollouts {
        return log([with_rollouts, advice].concat());
    }

    let client = Arc::clone(client);
    tokio::task::spawn_local(async move {
        let version = client.send(&Request::page("/version")).await;
        let warnings = if version.is_ok_and(|version| version.is_oxetcd) {
            with_rollouts
        } else {
            without_rollouts
        };
        log([warnings, advice].concat());
    });
}
