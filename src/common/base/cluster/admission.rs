//! The admission rule. Pure; run by the leader.

use std::collections::BTreeSet;

use super::{
    ClusterId, JoinRequest, Liveness, Member, MemberId, MemberList, Permit, Refusal, Settings,
    peer_address,
};

/// The membership at one moment, as the leader has it.
#[derive(Clone, Debug)]
pub struct ClusterState<'a> {
    /// The cluster.
    pub cluster: ClusterId,
    /// The members on record, learners included.
    pub members: &'a [Member],
    /// The ids of all members that were removed.
    pub removed_ids: &'a BTreeSet<MemberId>,
    /// The cluster's settings.
    pub settings: Settings,
    /// Raft's voters and learners, and which of them are alive.
    pub liveness: &'a Liveness,
}

/// The kind of an admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Not in Raft's configuration yet: it is added as a learner.
    New,
    /// A member already.
    Known {
        /// Whether its name or addresses differ from those on record.
        changed: bool,
    },
    /// A new member with the name or the peer address of a dead one, which must be removed first.
    Replaces(MemberId),
}

/// Decide whether the member that asks may join.
///
/// A name and a peer address belong to one member, until that member is dead and can be removed. A member that is
/// known may take over the address of another one: two hosts may have exchanged theirs, and the leader has found the
/// one that asks there.
///
/// # Errors
///
/// - [`Refusal::ForeignCluster`]: its data directory belongs to another cluster.
/// - [`Refusal::Removed`]: its id was a member's that was removed.
/// - [`Refusal::OtherKey`]: its id is that of a member with another key.
/// - [`Refusal::AddressTaken`]: it is new, and a member with another name that may be alive has its peer address.
/// - [`Refusal::NameTaken`]: another member has its name and may be alive, or the one that asks is a member
///   already and would change its name to that.
/// - [`Refusal::CannotReplace`]: the dead member that it replaces cannot be removed without loss of the quorum.
/// - [`Refusal::Full`]: the cluster has as many members as its `activeSize`, and none of them is lost.
pub fn admit(request: &JoinRequest, state: &ClusterState<'_>) -> Result<Admission, Refusal> {
    let asking = &request.member;
    if let Some(theirs) = request.cluster.filter(|theirs| *theirs != state.cluster) {
        let ours = state.cluster;
        return Err(Refusal::ForeignCluster { ours, theirs });
    }
    if state.removed_ids.contains(&asking.id) {
        return Err(Refusal::Removed);
    }
    let on_record = state.members.iter().find(|member| member.id == asking.id);
    if on_record.is_some_and(|member| member.key != asking.key) {
        return Err(Refusal::OtherKey(asking.id));
    }
    let mut others = state.members.iter().filter(|other| other.id != asking.id);
    let is_configured = state.liveness.is_configured(asking.id);
    let is_known = is_configured || on_record.is_some();
    let has_address =
        |other: &&Member| !is_known && other.name != asking.name && is_same_address(other, asking);
    let holder = others.clone().find(has_address);
    let namesake = others.find(|other| other.name == asking.name);
    if let Some(holder) = holder {
        // One admission replaces only one member.
        if namesake.is_some() || state.liveness.may_be_alive(holder.id) {
            return Err(Refusal::AddressTaken {
                name: asking.name.clone(),
                peer_url: asking.peer_url.clone(),
                holder: holder.name.clone(),
            });
        }
        return replace(holder, is_known, state.liveness);
    }
    if let Some(namesake) = namesake {
        return replace(namesake, is_known, state.liveness);
    }
    if !is_known && !state.liveness.has_free_seat(&state.settings) {
        return Err(Refusal::Full(Box::new(state.to_member_list())));
    }
    Ok(if is_configured {
        Admission::Known {
            changed: on_record != Some(asking),
        }
    } else {
        Admission::New
    })
}

/// Checks that a permit covers an admission: it is for the member with the permit's id, or for the replacement of that member.
///
/// # Errors
///
/// - [`Refusal::Unavailable`]: the permit has ended, or has passed to another member.
/// - A refusal of the kind `Conflict`: the host has the name of another member.
pub fn check_permit(
    permit: Option<&Permit>,
    asking: &Member,
    admission: Admission,
) -> Result<(), Refusal> {
    let changed = || Refusal::Unavailable("the members have changed meanwhile".to_owned());
    let id = permit.ok_or_else(changed)?.id;
    let name = &asking.name;
    let message = match admission {
        Admission::New | Admission::Known { .. } if asking.id == id => return Ok(()),
        Admission::Replaces(old) if old == id => return Ok(()),
        Admission::Replaces(old) => format!(
            "the name {name} belongs to the member {old:x}: choose another with -name, or remove that member",
            old = old.get()
        ),
        Admission::New | Admission::Known { .. } => format!(
            "the member {id:x} has joined under another name: remove it, and add {name} again",
            id = id.get()
        ),
    };
    Err(Refusal::conflict(message))
}

/// Decides whether a new member may replace `old`, which has its name or its peer address.
fn replace(old: &Member, is_known: bool, liveness: &Liveness) -> Result<Admission, Refusal> {
    let name = old.name.clone();
    if is_known || liveness.may_be_alive(old.id) {
        let holder = old.id;
        return Err(Refusal::NameTaken { name, holder });
    }
    match liveness.check_removal(old.id) {
        Ok(()) => Ok(Admission::Replaces(old.id)),
        Err(loss) => Err(Refusal::CannotReplace { name, loss }),
    }
}

impl ClusterState<'_> {
    fn to_member_list(&self) -> MemberList {
        MemberList {
            cluster: self.cluster,
            members: self.members.to_vec(),
            leader: Some(self.liveness.leader),
            settings: self.settings,
            has_vacancy: false,
        }
    }
}

/// Whether both have the same peer address. The case of a host name, a slash at the end and the default port
/// make no difference.
fn is_same_address(one: &Member, other: &Member) -> bool {
    match (peer_address(&one.peer_url), peer_address(&other.peer_url)) {
        (Ok(one), Ok(other)) => one.is_same_endpoint(&other),
        (Ok(_) | Err(_), _) => one.peer_url == other.peer_url,
    }
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
