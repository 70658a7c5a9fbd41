//! Sends a command's own request as a change, and finds that change in the history.

use serde_json::Value;

use oxetcd_base::cluster::ClusterVersion;
use oxetcd_client::RecordError;
use oxetcd_fleet::change_header::ChangeHeader;
use oxetcd_fleet::history::{AppliedChange, ApplyRequest, HistoryQuery, WantedKeys};

use super::{Sent, WriteRequest};
use crate::Exit;
use crate::frame::session::Session;
use crate::wait::change::count_keys;

/// The first release whose workers and standbys forward the [`ChangeHeader`].
const FORWARDING_RELEASE: [u32; 2] = [0, 10];

/// Fails unless the cluster heeds the [`ChangeHeader`], because any other server would make a plain write.
pub(in crate::change) async fn check_support(session: &Session) -> Result<(), Exit> {
    let response = session.fetch("/v2/cluster-version").await?;
    if !response.is_oxetcd {
        return Err(Exit::refused(format!(
            "{} is not oxetcd; nothing was changed, because --wait, --undo-on-failure and -m cannot work there: leave them out",
            response.member
        )));
    }
    Exit::unless_success(&response)?;

    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let needed = ClusterVersion::V11;
    if json["version"].as_u64() < Some(needed.0.into()) {
        return Err(Exit::refused(format!(
            "for this kind of write, --wait, --undo-on-failure and -m need cluster version {needed}, so nothing was changed: \
             upgrade all members, then run etcdctl cluster-version raise"
        )));
    }
    if response.release < Some(FORWARDING_RELEASE) {
        return Err(Exit::refused(format!(
            "{} runs a release that would drop --wait, --undo-on-failure and -m, so nothing was changed: \
             upgrade that host, or ask a member",
            response.member
        )));
    }
    Ok(())
}

/// Sends `request` with the message and the guard of `terms`.
pub(in crate::change) async fn send_as_change(
    session: &Session,
    request: &dyn WriteRequest,
    terms: &ApplyRequest,
) -> Result<AppliedChange, Exit> {
    let header = ChangeHeader {
        message: terms.message.clone(),
        is_awaited: terms.wanted.file == WantedKeys::AWAITED,
        undo_on_failure: terms.undo_on_failure,
    };
    let Sent { index, has_written } = request.send(&session.with_change_header(header)).await?;

    let unrecorded = AppliedChange {
        index,
        ..AppliedChange::default()
    };
    if !has_written {
        return Ok(unrecorded);
    }

    let finding = async {
        let query = HistoryQuery {
            api: Some(terms.wanted.api),
            max_index: Some(index),
            limit: Some(1),
            ..HistoryQuery::default()
        };
        let page = session.client.fetch_history(&query).await;
        match page.map_err(RecordError::from)?.changes.first() {
            Some(change) if change.index == index => count_keys(session, change.id).await,
            Some(_) | None => Ok(unrecorded),
        }
    };
    finding.await.map_err(|exit: Exit| {
        exit.with_note("the keys are written, and only the search for their change has failed; see etcdctl history")
    })
}
