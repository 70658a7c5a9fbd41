//! The rules of `member add`, `update`, `promote` and `remove`. They refuse what etcd refuses, in its order.

use super::quorum::majority;
use super::{Address, Liveness, MemberId, Permit, QuorumLoss, Refusal, RefusalKind, peer_address};

/// The default of `max-learners`, as in etcd.
pub const LEARNERS_DEFAULT: u64 = 1;

/// The most peer URLs of one member.
const PEER_URLS_MAX: usize = 16;

/// A change of the members that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    Add {
        permit: Permit,
        learners_max: u64,
    },
    /// Sets the peer URLs of a member.
    Update(MemberId, Vec<String>),
    Promote(MemberId),
    Remove(MemberId),
}

/// A member as operators see it: one that has joined, or a permit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedMember {
    pub id: MemberId,
    /// Empty if it has never started.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Whether it was added as a learner, and has not been promoted.
    pub is_learner: bool,
}

/// A refusal that etcd has too. Clients match these texts exactly, and so does the member that forwarded the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("etcdserver: given member URLs are invalid")]
    BadUrls,
    #[error("etcdserver: Peer URLs already exists")]
    PeerUrlExists,
    #[error("etcdserver: member not found")]
    NotFound,
    #[error("etcdserver: can only promote a learner member")]
    NotLearner,
    #[error("etcdserver: can only promote a learner member which is in sync with leader")]
    NotInSync,
    #[error("etcdserver: too many learner members in cluster")]
    TooManyLearners,
    #[error("etcdserver: re-configuration failed due to not enough started members")]
    NotEnoughStarted,
    #[error("etcdserver: unhealthy cluster")]
    Unhealthy,
}

impl ChangeError {
    const ALL: [Self; 8] = [
        Self::BadUrls,
        Self::PeerUrlExists,
        Self::NotFound,
        Self::NotLearner,
        Self::NotInSync,
        Self::TooManyLearners,
        Self::NotEnoughStarted,
        Self::Unhealthy,
    ];

    /// Returns etcd's error for a refusal, if it has one.
    pub fn of(refusal: &Refusal) -> Option<Self> {
        if let Refusal::CannotRemove(loss) = refusal {
            let is_last = *loss == QuorumLoss::LastVoter;
            return Some(if is_last {
                Self::NotEnoughStarted
            } else {
                Self::Unhealthy
            });
        }
        if refusal.kind() == RefusalKind::UnknownMember {
            return Some(Self::NotFound);
        }
        let text = refusal.to_string();
        Self::ALL
            .into_iter()
            .find(|error| error.to_string() == text)
    }
}

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Self {
        Self::conflict(error.to_string())
    }
}

/// Validates the peer URLs of a request, and sorts them.
///
/// # Errors
///
/// [`ChangeError::BadUrls`]: there are none or too many, or one lacks its scheme or its port.
pub fn parse_peer_urls(urls: &[String]) -> Result<Vec<String>, ChangeError> {
    let is_valid = |url: &String| {
        url.contains("://")
            && !url.ends_with('/')
            && Address::parse(url).is_ok_and(|address| address.port != 0)
    };
    let mut urls: Vec<String> = urls.iter().map(|url| url.trim().to_owned()).collect();
    urls.sort();
    urls.dedup();
    let is_valid = (1..=PEER_URLS_MAX).contains(&urls.len()) && urls.iter().all(is_valid);
    is_valid.then_some(urls).ok_or(ChangeError::BadUrls)
}

/// Checks that a member may be added.
///
/// # Errors
///
/// - [`ChangeError::NotEnoughStarted`]: with one more voter, those that have started would be no majority.
/// - [`ChangeError::Unhealthy`]: with one more voter, the reachable ones would be no majority.
/// - [`ChangeError::PeerUrlExists`], [`ChangeError::TooManyLearners`].
pub fn check_addition(
    permit: &Permit,
    learners_max: u64,
    members: &[ListedMember],
    liveness: &Liveness,
) -> Result<(), ChangeError> {
    let voters = members.iter().filter(|member| !member.is_learner);
    let started = voters
        .clone()
        .filter(|voter| !voter.name.is_empty())
        .count();
    let voters = voters.count();
    if !permit.is_learner && voters > 1 && started < majority(voters + 1) {
        return Err(ChangeError::NotEnoughStarted);
    }

    let may_be_up = |id| liveness.is_configured(id) && liveness.may_be_alive(id);
    if !has_quorum_after_addition(members, may_be_up) {
        return Err(ChangeError::Unhealthy);
    }

    check_peer_urls(permit.id, &permit.peer_urls, members)?;
    if permit.is_learner && (members.len() - voters) as u64 >= learners_max {
        return Err(ChangeError::TooManyLearners);
    }
    Ok(())
}

/// Returns whether the voters that are up would be a majority with one more voter, which is down. As in etcd, a learner is
/// judged like a voter, and a single voter may always add a member.
pub fn has_quorum_after_addition(
    members: &[ListedMember],
    is_up: impl Fn(MemberId) -> bool,
) -> bool {
    let voters = members.iter().filter(|member| !member.is_learner);
    let up = voters.clone().filter(|voter| is_up(voter.id)).count();
    let voters = voters.count();
    voters == 1 || up >= majority(voters + 1)
}

/// Checks that no other member than `id` has one of these URLs.
///
/// # Errors
///
/// [`ChangeError::PeerUrlExists`], also if only the scheme differs.
pub fn check_peer_urls(
    id: MemberId,
    urls: &[String],
    members: &[ListedMember],
) -> Result<(), ChangeError> {
    let parse = |url: &String| peer_address(url).ok();
    let new: Vec<Address> = urls.iter().filter_map(parse).collect();
    let others = members.iter().filter(|member| member.id != id);
    let mut taken = others.flat_map(|other| &other.peer_urls).filter_map(parse);
    if taken.any(|taken| new.iter().any(|new| new.is_same_endpoint(&taken))) {
        return Err(ChangeError::PeerUrlExists);
    }
    Ok(())
}

/// Checks that a member is a learner that runs.
///
/// # Errors
///
/// [`ChangeError::NotInSync`], [`ChangeError::NotLearner`].
pub fn check_promotion(member: &ListedMember, liveness: &Liveness) -> Result<(), ChangeError> {
    if !liveness.is_configured(member.id) {
        Err(ChangeError::NotInSync)
    } else if !member.is_learner {
        Err(ChangeError::NotLearner)
    } else if liveness.may_be_alive(member.id) {
        Ok(())
    } else {
        Err(ChangeError::NotInSync)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_need_a_scheme_and_a_port() {
        let parse = |urls: &str| {
            let urls: Vec<String> = urls.split_terminator(',').map(String::from).collect();
            parse_peer_urls(&urls).map(|urls| urls.join(","))
        };
        let sorted = parse("https://b:1, http://[::1]:2,https://b:1");
        assert_eq!(sorted.as_deref(), Ok("http://[::1]:2,https://b:1"));
        let many: String = (1..18).map(|port| format!("http://a:{port},")).collect();
        for urls in [
            "",
            "a:1",
            "http://a",
            "http://a:0",
            "http://a:1/",
            "http://a:1/b",
            "unix://a:1",
            "http://a:1,b",
            &many,
        ] {
            assert_eq!(parse(urls), Err(ChangeError::BadUrls), "{urls}");
        }
    }

    #[test]
    fn an_addition_needs_a_majority_of_the_larger_cluster() {
        for (voters, needed) in [(2, 2), (3, 3), (4, 3), (5, 4), (6, 4), (7, 5)] {
            // Member 1 is a learner, and does not help although it is up.
            let members = Vec::from_iter((1..=voters + 1).map(|number| ListedMember {
                id: MemberId::new(number).expect("not zero"),
                name: format!("m{number}"),
                peer_urls: Vec::new(),
                is_learner: number == 1,
            }));
            let may_add = |up: u64| has_quorum_after_addition(&members, |id| id.get() <= up + 1);
            assert!(may_add(needed) && !may_add(needed - 1), "{voters}");
        }
    }

    #[test]
    fn every_error_survives_as_a_refusal() {
        for error in ChangeError::ALL {
            assert_eq!(ChangeError::of(&error.into()), Some(error));
        }
        assert_eq!(ChangeError::of(&Refusal::Busy), None);
    }
}
