//! Logs the warnings about the settings of a hook that starts.

use oxetcd_hookfile::schema::file::Hook;

use crate::hook::status::notify::Notify;

pub(super) fn log_warnings(name: &str, hook: &Hook, notify: &Notify) {
    let advice = hook.list_advice().into_iter().map(|advice| advice.text);
    for warning in hook.list_warnings().into_iter().chain(advice) {
        notify.log(Some(name), &format!("warning: {warning}"));
    }
}
