//! The queue of changes, and their entries.

use std::time::Duration;

use oxetcd_base::cluster::{JoinRequest, MemberId, PublicKey};
use oxetcd_store::{ClusterTime, Command, HistoryLimits, Stamped};

use super::*;

const LIMITS: HistoryLimits = HistoryLimits {
    events: 9,
    bytes: 9_999,
};

/// When all reachable members have responded since the requests, which are made at zero.
const LATER: Duration = Duration::from_secs(9);

fn id(number: u64) -> MemberId {
    MemberId::new(number).expect("not zero")
}

fn member(number: u64, name: &str) -> Member {
    Member {
        id: id(number),
        key: PublicKey::new([7; 32]),
        name: name.to_owned(),
        client_url: format!("http://{name}:4001"),
        peer_url: format!("http://{name}:7001"),
    }
}

/// Returns the members 1 (the leader), 2 (dead) and 3.
fn scene() -> (Store, Configuration, Liveness) {
    let mut store = Store::new(LIMITS);
    for member in [member(1, "a"), member(2, "b"), member(3, "c")] {
        apply(&mut store, Command::PutMember(member));
    }
    let configuration = Configuration {
        voters: vec![1, 2, 3],
        ..Configuration::default()
    };
    let liveness = Liveness {
        awaited: [].into(),
        leader: id(1),
        voters: [id(1), id(2), id(3)].into(),
        learners: [].into(),
        last_heard: [(id(3), Duration::ZERO)].into(),
        led_for: Duration::MAX,
        silence_max: Duration::from_secs(1),
        confirmed_within: Duration::MAX,
    };
    (store, configuration, liveness)
}

fn apply(store: &mut Store, command: Command) {
    let stamped = Stamped {
        stamp: ClusterTime::ZERO,
        id: None,
        command,
    };
    store.apply(&stamped, &mut Vec::new()).expect("fits");
}

fn queue() -> Changes {
    Changes::new(ClusterId::new(9).expect("not zero"))
}

fn join(member: Member) -> ClusterChange {
    let cluster = None;
    ClusterChange::Join(JoinRequest { member, cluster })
}

fn command_id(sequence: u64) -> CommandId {
    CommandId {
        member: id(1),
        sequence,
    }
}

fn proposed(next: Next) -> Box<Proposal> {
    match next {
        Next::Propose(proposal) => proposal,
        Next::Wait | Next::TransferLeadership => panic!("nothing is proposed"),
    }
}

#[test]
fn a_replacement_is_one_entry() {
    let (store, configuration, liveness) = scene();
    let mut changes = queue();
    let (response, mut receiver) = oneshot::channel();
    changes.add(join(member(4, "b")), Some(response), Duration::ZERO);
    let (later, mut later_result) = oneshot::channel();
    changes.add(ClusterChange::Remove(id(9)), Some(later), Duration::ZERO);
    let replaces = proposed(changes.next(&store, &configuration, &liveness, LATER));
    assert_eq!(replaces.steps, [Step::Remove(2), Step::AddLearner(4)]);
    changes.set_proposed(command_id(1), replaces, 7);
    assert!(matches!(
        changes.next(&store, &configuration, &liveness, LATER),
        Next::Wait
    ));
    changes.set_applied(7, Some(command_id(1)));
    assert_eq!(receiver.try_recv(), Ok(Ok(())));
    changes.next(&store, &configuration, &liveness, LATER);
    let unknown = Err(Refusal::UnknownMember);
    assert_eq!(later_result.try_recv(), Ok(unknown));
}

/// Two damaged members must not stop at the same time: each could while the other votes.
#[test]
fn one_member_at_a_time_may_stop() {
    let (store, mut configuration, mut liveness) = scene();
    liveness.last_heard.insert(id(2), Duration::ZERO);
    let mut changes = queue();
    let mut ask = |configuration: &Configuration, who| {
        let (response, mut receiver) = oneshot::channel();
        changes.add(
            ClusterChange::MayStop(id(who)),
            Some(response),
            Duration::ZERO,
        );
        changes.next(&store, configuration, &liveness, LATER);
        receiver.try_recv().expect("answered")
    };
    assert_eq!(ask(&configuration, 2), Ok(()));
    assert!(matches!(
        ask(&configuration, 3),
        Err(Refusal::Unavailable(_))
    ));
    assert_eq!(ask(&configuration, 2), Ok(()), "asked again");
    // Replaced.
    configuration.voters = vec![1, 3, 4];
    assert_eq!(ask(&configuration, 3), Ok(()));
}

/// Member 3 died a moment before the removal of member 2, or only has not responded yet.
#[test]
fn a_removal_waits_until_it_is_known_who_lives() {
    let (store, configuration, mut liveness) = scene();
    let ago = Duration::from_millis;
    liveness.last_heard = [(id(2), ago(5)), (id(3), ago(50))].into();
    let mut changes = queue();
    let (response, mut receiver) = oneshot::channel();
    changes.add(ClusterChange::Remove(id(2)), Some(response), Duration::ZERO);
    let next = changes.next(&store, &configuration, &liveness, ago(40));
    assert!(matches!(next, Next::Wait));
    assert!(receiver.try_recv().is_err(), "not decided");
    let mut responses = liveness.clone();
    responses.last_heard.insert(id(3), ago(10));
    let removes = proposed(changes.next(&store, &configuration, &responses, ago(50)));
    assert_eq!(removes.steps, [Step::Remove(2)]);

    let mut changes = queue();
    let (response, mut receiver) = oneshot::channel();
    changes.add(ClusterChange::Remove(id(2)), Some(response), Duration::ZERO);
    liveness.last_heard.insert(id(3), ago(1_050));
    let next = changes.next(&store, &configuration, &liveness, LATER);
    assert!(matches!(next, Next::Wait));
    let refused = receiver.try_recv();
    assert!(matches!(refused, Ok(Err(Refusal::CannotRemove(_)))));
}

#[test]
fn an_overwritten_entry_and_a_lost_leadership_are_reported() {
    let (store, configuration, liveness) = scene();
    let mut changes = queue();
    let ask = |changes: &mut Changes| {
        let (response, receiver) = oneshot::channel();
        changes.add(ClusterChange::Remove(id(2)), Some(response), Duration::ZERO);
        receiver
    };
    let mut replaced = ask(&mut changes);
    let proposal = proposed(changes.next(&store, &configuration, &liveness, LATER));
    changes.set_proposed(command_id(1), proposal, 7);
    changes.set_applied(6, None);
    assert!(replaced.try_recv().is_err(), "its entry is not applied yet");
    changes.set_applied(7, None);
    assert_eq!(replaced.try_recv(), Ok(Err(Refusal::LeadershipLost)));

    let (mut under_way, mut waits) = (ask(&mut changes), ask(&mut changes));
    let proposal = proposed(changes.next(&store, &configuration, &liveness, LATER));
    changes.set_proposed(command_id(2), proposal, 8);
    let other = member(3, "c");
    changes.refuse_all(Some(&other));
    assert_eq!(under_way.try_recv(), Ok(Err(Refusal::LeadershipLost)));
    let elsewhere = Err(not_leader(Some(&other)));
    assert_eq!(waits.try_recv(), Ok(elsewhere));
}

#[test]
fn a_leader_that_is_to_be_removed_waits_for_a_successor() {
    let (store, configuration, liveness) = scene();
    let mut changes = queue();
    let (response, mut receiver) = oneshot::channel();
    changes.add(ClusterChange::Remove(id(3)), None, Duration::ZERO);
    changes.add(ClusterChange::Remove(id(1)), Some(response), Duration::ZERO);
    // With member 2 dead, no other can be removed.
    for _ in 0..2 {
        let next = changes.next(&store, &configuration, &liveness, LATER);
        assert!(matches!(next, Next::Wait));
    }
    assert!(matches!(
        receiver.try_recv(),
        Ok(Err(Refusal::CannotRemove(_)))
    ));

    let mut well = liveness;
    well.last_heard.insert(id(2), Duration::ZERO);
    let (response, mut receiver) = oneshot::channel();
    changes.add(ClusterChange::Remove(id(1)), Some(response), Duration::ZERO);
    for _ in 0..2 {
        let next = changes.next(&store, &configuration, &well, LATER);
        assert!(matches!(next, Next::TransferLeadership));
    }
    changes.refuse_next(Refusal::NoSuccessor);
    assert_eq!(receiver.try_recv(), Ok(Err(Refusal::NoSuccessor)));
}

#[test]
fn an_entry_round_trips() {
    let steps = vec![
        Step::Remove(3),
        Step::AddLearner(u64::MAX),
        Step::AddVoter(1),
    ];
    let entry = encode(&steps, b"command");
    assert_eq!(decode(entry), Some((steps, Bytes::from_static(b"command"))));
}

#[test]
fn invalid_entries_are_refused() {
    assert_eq!(decode(Bytes::new()), None);
    assert_eq!(
        decode(Bytes::from_static(&[1, 9, 0, 0, 0, 0, 0, 0, 0, 1])),
        None
    );
    assert_eq!(
        decode(Bytes::from_static(&[2, 1, 0, 0, 0, 0, 0, 0, 0, 1])),
        None
    );
}
