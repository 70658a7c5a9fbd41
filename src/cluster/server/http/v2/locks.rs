//! `/v2/locks/queue`: whether a lock may have holders that its own queue does not show.

use oxetcd_base::access::Principal;
use oxetcd_store::Path;

use super::json;
use super::params::find_parameter;
use crate::http::ApiState;
use crate::http::auth::denied::Denied;
use crate::http::reply::{self, Reply};

/// Responds with whether the v2 queue of the lock in a query is empty. The route has already waited for the latest state.
///
/// Without a name, responds with the time since the last restore or recovery, which may have emptied any queue.
pub(crate) fn read_queue(api: &ApiState, caller: &Principal, query: Option<&str>) -> Reply {
    let Some(name) = find_parameter(query.unwrap_or_default(), "name") else {
        let seconds = api.service.find_time_since_recovery();
        let body = serde_json::json!({"secondsSinceRecovery": seconds.map(|time| time.as_secs())});
        return reply::json(json::encode_line(&body));
    };
    if !api.service.may_read_v3_lock(caller, &name) {
        return reply::denied_message(&Denied::Credentials);
    }

    // A name that is no valid v2 path has no queue.
    let directory = Path::parse(&name);
    let is_empty = !directory.is_ok_and(|directory| api.service.has_v2_contender(&directory));
    reply::json(json::encode_line(&serde_json::json!({"isEmpty": is_empty})))
}
