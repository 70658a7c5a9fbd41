//! Validates changes to the cluster's membership or settings, and plans the log entry for each
//! change.

use std::collections::BTreeSet;

use oxetcd_base::access::Author;
use oxetcd_base::cluster::reconfiguration::{
    ChangeError, ListedMember, MemberChange, check_addition, check_peer_urls, check_promotion,
    has_quorum_after_addition,
};
use oxetcd_base::cluster::{
    Admission, ClusterId, ClusterState, JoinRequest, Liveness, Member, MemberId, Permit,
    PermitChange, Refusal, Settings, admit, check_permit, peer_address,
};
use oxetcd_store::{Command, Store};

use crate::wal::Configuration;

/// A change of the membership or of the cluster's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterChange {
    /// Admit a new member as a learner, which becomes a voter once it has caught up. There are two
    /// special cases:
    ///
    /// - A dead member has the same name. It is replaced in the same log entry.
    /// - The requester is already a member. Only its name and addresses are updated.
    Join(JoinRequest),
    /// Admit a host like `Join`, but require a join permit. The permit is a record that reserves
    /// the given member id for the host's peer URL.
    JoinByPermit(JoinRequest, MemberId),
    /// Check whether the member may join, without changing anything.
    MayJoin(JoinRequest),
    /// Complete the join of a learner that has caught up, and delete its join permit. The learner
    /// becomes a voter, unless an operator explicitly added it as a learner.
    Promote(MemberId),
    /// Remove a member, dead or alive. A leader that is to be removed transfers leadership first.
    Remove(MemberId),
    /// Check that the cluster would keep its quorum without the given member, which wants to stop
    /// and be replaced. Changes nothing.
    MayStop(MemberId),
    /// Replace the cluster-wide settings, such as `activeSize`.
    Configure(Settings),
    /// Carry out a membership change that an operator requested through the v3 API.
    Requested(MemberChange),
    /// Record that this single-member cluster was configured with etcd 3's options. Its membership
    /// then changes only at an operator's request, as in etcd 3.
    MarkAsEtcd3,
    /// Carry out an operator's change, and record its author.
    Authored(Author, Box<Self>),
}

impl ClusterChange {
    pub(super) fn split_author(&self) -> (Option<&Author>, &Self) {
        if let Self::Authored(author, change) = self {
            return (Some(author), change);
        }
        (None, self)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    AddVoter(u64),
    AddLearner(u64),
    Remove(u64),
}

/// The action that the leader takes for a requested change of the membership or the cluster's
/// settings.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Propose no log entry, for example because the request is only a check or is already
    /// fulfilled.
    Nothing,
    /// Propose one log entry that holds this store command and these changes to Raft's
    /// configuration.
    Propose(Command, Vec<Step>),
    /// Propose one log entry that changes which hosts are permitted to join, and applies these
    /// steps to Raft's configuration.
    ChangePermits(PermitChange, Vec<Step>),
    /// Transfer leadership: the leader itself is to be removed.
    TransferLeadership,
    /// Postpone the change until the members that it depends on have responded to the leader or
    /// timed out. Adding a member depends on the voters, and promoting a learner depends on that
    /// learner.
    AwaitResponses,
}

pub(super) fn read_settings(store: &Store) -> Settings {
    store
        .settings()
        .map_or_else(Settings::default, |text| Settings::parse(&text))
}

/// Decides how to carry out `change`, given the current store, Raft configuration and liveness of the members.
///
/// # Errors
///
/// - For [`ClusterChange::Join`] and [`ClusterChange::MayJoin`]: the errors of [`admit`].
/// - For [`ClusterChange::Remove`] and [`ClusterChange::MayStop`]: [`Refusal::UnknownMember`], or [`Refusal::CannotRemove`] where the
///   quorum would be lost.
pub(super) fn plan(
    change: &ClusterChange,
    cluster: ClusterId,
    store: &Store,
    configuration: &Configuration,
    liveness: &Liveness,
) -> Result<Plan, Refusal> {
    match change {
        ClusterChange::Authored(_, change) => plan(change, cluster, store, configuration, liveness),
        ClusterChange::Join(request) => {
            let admission = decide_admission(request, cluster, store, liveness)?;
            Ok(plan_join(&request.member, admission, configuration))
        }
        ClusterChange::JoinByPermit(request, permit) => {
            let admission = decide_admission(request, cluster, store, liveness)?;
            check_permit(store.permit(*permit), &request.member, admission)?;
            Ok(plan_join(&request.member, admission, configuration))
        }
        ClusterChange::MayJoin(request) => {
            decide_admission(request, cluster, store, liveness).map(|_| Plan::Nothing)
        }

        ClusterChange::Promote(id) => Ok(plan_caught_up(*id, store, configuration, liveness)),
        ClusterChange::Requested(MemberChange::Add {
            permit,
            learners_max,
        }) => plan_addition(permit, *learners_max, store, liveness),
        ClusterChange::Requested(MemberChange::Update(id, urls)) => plan_update(*id, urls, store),
        ClusterChange::Requested(MemberChange::Promote(id)) => plan_promotion(*id, store, liveness),

        ClusterChange::Remove(id) | ClusterChange::Requested(MemberChange::Remove(id))
            if *id == liveness.leader =>
        {
            with_missing_voters(liveness, store)
                .check_removal(*id)
                .map_err(Refusal::CannotRemove)?;
            Ok(Plan::TransferLeadership)
        }
        ClusterChange::Remove(id) | ClusterChange::Requested(MemberChange::Remove(id)) => {
            let name = find_name(*id, store, configuration)?;
            with_missing_voters(liveness, store)
                .check_removal(*id)
                .map_err(Refusal::CannotRemove)?;
            let command = Command::RemoveMember { id: *id, name };
            Ok(Plan::Propose(command, removal(*id, configuration)))
        }

        ClusterChange::MarkAsEtcd3 if store.is_etcd3() || store.members().count() > 1 => {
            Ok(Plan::Nothing)
        }
        ClusterChange::MarkAsEtcd3 => Ok(Plan::ChangePermits(PermitChange::Mark, Vec::new())),
        ClusterChange::MayStop(id) => {
            with_missing_voters(liveness, store)
                .check_absence(*id)
                .map_err(Refusal::CannotRemove)?;
            Ok(Plan::Nothing)
        }
        ClusterChange::Configure(settings) => {
            let text = settings.to_string().into();
            Ok(Plan::Propose(Command::PutSettings(text), Vec::new()))
        }
    }
}

/// Returns a copy of `liveness` whose voters include the initial voters that have not joined yet.
fn with_missing_voters(liveness: &Liveness, store: &Store) -> Liveness {
    let mut extended = liveness.clone();
    extended.voters.extend(store.missing_voters());
    extended
}

fn decide_admission(
    request: &JoinRequest,
    cluster: ClusterId,
    store: &Store,
    liveness: &Liveness,
) -> Result<Admission, Refusal> {
    // A new member must not take the name of an enrolled host. Allow a name that a member already
    // has, so that this member can still change its address or be replaced.
    let name = &request.member.name;
    if store.hosts().get(name).is_some() && !store.has_member_named(name) {
        return Err(Refusal::conflict(format!(
            "the name {name} belongs to an enrolled host: choose another with -name, or if that host is gone, run etcdctl host forget {name}"
        )));
    }

    let members: Vec<Member> = store.members().cloned().collect();
    let removed_ids: BTreeSet<MemberId> = store.removed_ids().collect();
    let mut settings = read_settings(store);
    if store.is_etcd3() {
        settings = settings.with_active_size(u64::MAX);
    }

    let state = ClusterState {
        cluster,
        members: &members,
        removed_ids: &removed_ids,
        settings,
        liveness,
    };
    admit(request, &state)
}

/// Plans the promotion of a learner that has caught up. A member that was explicitly added as a
/// learner stays one until an operator promotes it.
fn plan_caught_up(
    id: MemberId,
    store: &Store,
    configuration: &Configuration,
    liveness: &Liveness,
) -> Plan {
    let steps = vec![Step::AddVoter(id.get())];
    match (store.permit(id), store.stays_learner(id)) {
        _ if !configuration.learners.contains(&id.get()) => Plan::Nothing,
        // Keep the member as a learner. It has finished joining, so remove the permit that allowed
        // it to join.
        (Some(_), true) => Plan::ChangePermits(PermitChange::Hold(id), Vec::new()),
        (None, true) => Plan::Nothing,
        // The leader asks again at each tick. Where only operators remove members, no voter would ever yield.
        (_, false) if !store.is_etcd3() && !liveness.may_promote(&read_settings(store)) => {
            Plan::Nothing
        }
        (None, false) if !store.is_forming() => Plan::Propose(Command::Tick, steps),
        (_, false) => Plan::ChangePermits(PermitChange::Promote(id), steps),
    }
}

fn plan_join(member: &Member, admission: Admission, configuration: &Configuration) -> Plan {
    let joins = Step::AddLearner(member.id.get());
    let record = || Command::PutMember(member.clone());

    match admission {
        Admission::New => Plan::Propose(record(), vec![joins]),
        Admission::Known { changed: true } => Plan::Propose(record(), Vec::new()),
        Admission::Known { changed: false } => Plan::Nothing,
        // Remove and add in one entry, so that a crash cannot leave the cluster with neither member.
        Admission::Replaces(old) => {
            let mut steps = removal(old, configuration);
            steps.push(joins);
            let member = member.clone();
            Plan::Propose(Command::ReplaceMember { old, member }, steps)
        }
    }
}

/// Plans a `member add`, which stores a permit for the new host to join. A repeated request changes
/// nothing.
fn plan_addition(
    permit: &Permit,
    learners_max: u64,
    store: &Store,
    liveness: &Liveness,
) -> Result<Plan, Refusal> {
    let members = store.listed_members();
    if store.is_removed(permit.id) || members.iter().any(|member| member.id == permit.id) {
        return Ok(Plan::Nothing);
    }

    check_addition(permit, learners_max, &members, liveness)?;
    if store.missing_voters().next().is_some() {
        // Refuse to add a member while any of the cluster's initial voters has yet to join and
        // catch up.
        return Err(ChangeError::Unhealthy.into());
    }

    let size = read_settings(store).active_size();
    if !store.is_etcd3() && members.len() as u64 >= size {
        return Err(Refusal::conflict(format!(
            "the cluster is full: remove a member, or run etcdctl config set activeSize {}",
            members.len() + 1
        )));
    }

    let is_confirmed = |id| liveness.is_configured(id) && liveness.is_confirmed(id);
    Ok(if has_quorum_after_addition(&members, is_confirmed) {
        Plan::ChangePermits(PermitChange::Put(permit.clone()), Vec::new())
    } else {
        Plan::AwaitResponses
    })
}

/// Plans an update of the peer URLs of member `id`, which need not have joined yet. A member that
/// has joined can have only one URL.
fn plan_update(id: MemberId, urls: &[String], store: &Store) -> Result<Plan, Refusal> {
    let members = store.listed_members();
    find_listed(id, &members)?;
    check_peer_urls(id, urls, &members)?;

    let refuse = |message| Err(Refusal::conflict(message));
    if urls.len() > 1 && store.member(id).is_some() {
        return refuse("a member that has joined has one peer URL: name only that one");
    }

    let is_https = |url: &str| peer_address(url).is_ok_and(|address| address.tls);
    let has_cluster_scheme = |url: &String| {
        let mut joined = store.members();
        joined.any(|member| is_https(&member.peer_url) == is_https(url))
    };
    if store.members().any(|other| other.id != id) && !urls.iter().all(has_cluster_scheme) {
        return refuse(
            "members cannot mix http and https at their peer ports. To change the scheme, stop all members, change it in \
             listen-peer-urls, initial-advertise-peer-urls and initial-cluster, and start them all; member update is not needed",
        );
    }

    Ok(match (store.member(id), store.permit(id), urls.first()) {
        (Some(member), _, Some(first)) if !urls.contains(&member.peer_url) => {
            let peer_url = first.clone();
            let moved = Member {
                peer_url,
                ..member.clone()
            };
            Plan::Propose(Command::PutMember(moved), Vec::new())
        }
        (None, Some(permit), _) => {
            let peer_urls = urls.to_vec();
            let moved = Permit {
                peer_urls,
                ..permit.clone()
            };
            Plan::ChangePermits(PermitChange::Put(moved), Vec::new())
        }
        _ => Plan::Nothing,
    })
}

/// Plans the promotion of a member that was added as a learner. The caller must check that the
/// learner has caught up.
fn plan_promotion(id: MemberId, store: &Store, liveness: &Liveness) -> Result<Plan, Refusal> {
    check_promotion(find_listed(id, &store.listed_members())?, liveness)?;
    Ok(if liveness.is_confirmed(id) {
        Plan::ChangePermits(PermitChange::Promote(id), vec![Step::AddVoter(id.get())])
    } else {
        Plan::AwaitResponses
    })
}

fn find_listed(id: MemberId, members: &[ListedMember]) -> Result<&ListedMember, ChangeError> {
    let found = members.iter().find(|member| member.id == id);
    found.ok_or(ChangeError::NotFound)
}

/// Returns the step that removes member `id` from Raft's configuration, or no step if the
/// configuration does not include the member.
fn removal(id: MemberId, configuration: &Configuration) -> Vec<Step> {
    if configuration.contains(id.get()) {
        vec![Step::Remove(id.get())]
    } else {
        Vec::new()
    }
}

/// Returns the name of member `id`. The name is empty if the id is known but has no member record,
/// as for a host that is permitted to join but has not yet done so.
fn find_name(
    id: MemberId,
    store: &Store,
    configuration: &Configuration,
) -> Result<String, Refusal> {
    match store.members().find(|member| member.id == id) {
        Some(member) => Ok(member.name.clone()),
        None if configuration.contains(id.get()) || store.permit(id).is_some() => Ok(String::new()),
        None => Err(Refusal::UnknownMember),
    }
}

#[cfg(test)]
#[path = "change_tests.rs"]
mod tests;
