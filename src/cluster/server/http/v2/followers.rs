//! `/v2/fleet/followers`: the followers that have not applied a change of an announcement.

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;
use oxetcd_fleet::report::{FollowerQuery, to_json};
use oxetcd_store::Path;

use super::params::find_parameter;
use crate::http::ApiState;
use crate::http::auth::denied::Denied;
use crate::http::reply::{self, Reply};

/// Waits briefly for the followers of the key in a query, and responds with those that are still behind.
pub(crate) async fn wait(api: &ApiState, caller: &Principal, query: Option<&str>) -> Reply {
    let Some(query) = parse_query(query.unwrap_or_default()) else {
        return reply::invalid_message("the query needs api (v2 or v3), key and index");
    };

    let reports = &api.administration.reports;
    let waiting = api.service.wait_for_followers(caller, reports, &query);
    match waiting.await {
        Ok(progress) => reply::json(to_json(&progress)),
        Err(_) => reply::denied_message(&Denied::Credentials),
    }
}

fn parse_query(query: &str) -> Option<FollowerQuery> {
    let find = |wanted| find_parameter(query, wanted);

    let key = find("key")?;
    let index = find("index")?.parse().ok()?;
    let (api, key) = match find("api")?.as_str() {
        "v2" => (Api::V2, Path::parse(&key).ok()?.text().to_owned()),
        "v3" => (Api::V3, key),
        _ => return None,
    };
    Some(FollowerQuery { api, key, index })
}
