//! `/v2/alarms`: what stops writes.

use hyper::Method;
use serde::Serialize;

use oxetcd_base::cluster::MemberId;
use oxetcd_replication::consensus::{AppliedState, DiskStatus};
use oxetcd_store::Alarm;

use crate::http::ApiState;
use crate::http::reply::{self, Reply};

#[derive(Serialize)]
struct List {
    alarms: Vec<Active>,
}

/// An active alarm.
#[derive(Serialize)]
struct Active {
    #[serde(rename = "memberID")]
    member_id: String,
    name: String,
    alarm: &'static str,
    reason: String,
}

/// Returns the active alarms. With DELETE they are ended first; a member whose alarm still has its cause raises it again.
pub(crate) async fn handle(api: &ApiState, method: &Method) -> Reply {
    let (alarms, list) = {
        let view = api.service.applied();
        let alarms: Vec<_> = view.store.alarms().collect();
        let active = alarms.iter().map(|&(id, alarm)| Active {
            member_id: id.to_string(),
            name: view
                .store
                .member(id)
                .map_or_default(|member| member.name.clone()),
            alarm: alarm.name(),
            reason: view.store.explain_alarm(alarm),
        });
        let list = List {
            alarms: active.collect(),
        };
        (alarms, list)
    };
    if *method == Method::DELETE
        && let Err(refused) = api.service.disarm(&alarms).await
    {
        return reply::refused(refused, api.index());
    }
    reply::json_line(&list)
}

/// Returns whether a member has an alarm of each name. Its own disk counts at once, before the others know.
pub(crate) fn of_member(view: &AppliedState, id: MemberId) -> [(&'static str, bool); 2] {
    let has = |name| {
        let mut alarms = view.store.alarms();
        alarms.any(|(member, alarm)| member == id && alarm.name() == name)
    };
    let status = &view.raft_status;
    let (space, corrupt) = (Alarm::DiskFull.name(), Alarm::Corrupt.name());
    [
        (space, status.disk == DiskStatus::Full || has(space)),
        (corrupt, status.diverged || has(corrupt)),
    ]
}
