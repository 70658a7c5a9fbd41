//! Writes a checked change, after the changes that are ahead of it in the queue.

use oxetcd_client::HistoryError;
use oxetcd_fleet::history::{AppliedChange, ApplyRequest, ChangeRefusal, PlannedChange};

use super::key_write::{WriteRequest, send_as_change};
use super::queue::QueueWait;
use crate::Exit;
use crate::frame::session::Session;
use crate::wait::change::interruption::{PendingWork, set_pending};
use crate::wait::change::report::ChangeReport;
use crate::wait::steps::StepDisplay;

/// The maximum number of times that a job tries again because another write came first.
const CONFLICTS_MAX: usize = 100;

pub(crate) struct PendingWrite<'a> {
    pub(crate) request: ApplyRequest,
    pub(crate) plan: &'a PlannedChange,
    /// The keys, besides the changed ones, whose open changes go first.
    pub(crate) watched: &'a [String],
    /// The request of a command, which is sent in place of an apply.
    pub(crate) own_request: Option<&'a dyn WriteRequest>,
}

impl PendingWrite<'_> {
    /// Writes the change, and queues first if it has `undo_on_failure`. Returns `None` if the
    /// comparison must be repeated, because the job has waited or another job went first.
    pub(crate) async fn send(
        self,
        session: &Session,
        queue: &mut QueueWait,
        report: &mut ChangeReport,
        explain: impl Fn(HistoryError) -> Exit,
    ) -> Result<Option<AppliedChange>, Exit> {
        let Self {
            mut request,
            plan,
            watched,
            own_request,
        } = self;
        let is_guarded = request.undo_on_failure;
        // A keys file that does not queue fails instead, because it would remove a key that another writer has just added.
        let may_repeat = is_guarded || request.wanted.single_key().is_some();

        loop {
            let mut passed = None;
            if is_guarded {
                let display = StepDisplay {
                    session,
                    api: request.wanted.api,
                    prefixes: watched,
                };
                let waiting = queue.wait(session, &request.wanted, plan, watched);
                let Some(open) = display.during_queue(waiting).await? else {
                    return Ok(None);
                };
                request.after = if queue.skips_queue() {
                    None
                } else {
                    open.last_change
                };
                passed = Some(open);

                // The undo of a revert would bring the abandoned change to all hosts.
                request.undo_on_failure = !queue.is_revert();
            }

            let may_retry = may_repeat && queue.conflicts < CONFLICTS_MAX;
            if !plan.keys.is_empty() {
                set_pending(Some(PendingWork::Write));
            }
            let sent = match own_request {
                Some(own) => {
                    let sent = Box::pin(send_as_change(session, own, &request)).await;
                    Ok(sent.inspect_err(|_| set_pending(None))?)
                }
                None => session.client.apply_keys(&request).await,
            };
            let id = sent.as_ref().ok().and_then(|change| change.id);
            if queue.is_revert() {
                set_pending(id.map(PendingWork::Revert));
            } else {
                set_pending(id.map(PendingWork::Change));
            }

            match sent {
                Ok(change) => {
                    if let Some(passed) = &passed {
                        queue.report(session, passed, report);
                    }
                    return Ok(Some(change));
                }
                Err(HistoryError::Refused(ChangeRefusal::Contended)) if may_retry => {
                    queue.conflicts += 1
                }
                Err(HistoryError::Refused(ChangeRefusal::Outdated)) if may_retry => {
                    queue.conflicts += 1;
                    return Ok(None);
                }
                Err(error) => return Err(explain(error)),
            }
        }
    }
}
