//! Collects the facts for the check of managed TLS.

use oxetcd_lifecycle::diagnosis::answer::MemberAnswer;
use oxetcd_lifecycle::diagnosis::cas::{self, Enrolments, ListingError};
use oxetcd_lifecycle::diagnosis::finding::Finding;
use oxetcd_lifecycle::membership::enrolment::HostList;

use crate::Exit;
use crate::cluster::security::{host_api, role};
use crate::frame::session::Session;

/// Compares the CAs of the members and of the enrolled hosts. Without managed TLS there is no finding.
pub(super) async fn diagnose(session: &Session, answers: &[MemberAnswer]) -> Vec<Finding> {
    if !cas::is_in_use(answers) {
        return Vec::new();
    }

    let lacks_access_control = matches!(host_api::has_access_control(session).await, Ok(false));
    let listed = list_hosts_and_roles(session).await;
    let enrolments: Enrolments = listed.map_err(|error| ListingError(error.reason().to_owned()));
    cas::diagnose(answers, lacks_access_control, enrolments)
}

/// Fetches the enrolled hosts and the names of the roles; none if the caller may not list them.
async fn list_hosts_and_roles(session: &Session) -> Result<Option<(HostList, Vec<String>)>, Exit> {
    let Some(list) = host_api::list_if_allowed(session).await? else {
        return Ok(None);
    };
    Ok(Some((list, role::list_names(session).await?)))
}
