//! Reports each run of the command to the cluster, because `etcdctl set --wait` may be waiting for it.

use oxetcd_fleet::report::events::EventRun;

use super::Run;
use crate::hook::event_hook::queue::Item;
use crate::hook::process::command::Outcome;
use crate::hook::process::environment::repeats_value;
use crate::hook::status;

impl Run {
    /// Reports how the command for `key` has ended. Call this before its changes leave the queue.
    pub(super) fn report_run(&self, key: &str, outcome: &Outcome, output: &str, will_retry: bool) {
        let (Some(name), Some(covered)) = (&self.plan.name, self.queue.find_running(key)) else {
            return;
        };
        let item = &covered.item;
        if !may_be_awaited(item) && covered.replaced.is_empty() {
            return;
        }

        let index = item.change.event.node.modified_index;
        let first_position = covered
            .replaced
            .first()
            .map_or(item.position, |(position, _)| *position);
        let run = EventRun {
            key: key.to_owned(),
            index,
            // A change that a listing has found stands for all changes since its position.
            first_index: first_position.min(index),
            is_repetition: repeats_value(&item.change),
            time: status::now(),
            status: outcome.code(),
            failure: (!outcome.is_success()).then(|| outcome.summary()),
            will_retry,
            output: output.to_owned(),
            withheld: None,
        };
        if self.notify.update(name, |status| status.add_run(run)) {
            self.notify.report_soon();
        }
    }
}

/// Returns whether a command that waits can have made this change. None writes a key with a TTL.
fn may_be_awaited(item: &Item) -> bool {
    let event = &item.change.event;
    event.node.ttl.is_none() && !matches!(event.action.as_str(), "expire" | "get")
}
