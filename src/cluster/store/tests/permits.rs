//! Join permits, and the forming of a cluster from etcd 3's options or data.

use oxetcd_base::cluster::{Permit, PermitChange};

use super::membership::{member, remove};
use super::*;

fn id(number: u64) -> MemberId {
    MemberId::new(number).expect("not zero")
}

fn permit(number: u64, is_learner: bool) -> Permit {
    Permit {
        id: id(number),
        name: format!("m{number}"),
        peer_urls: vec![format!("http://a:{number}"), format!("http://b:{number}")],
        is_learner,
    }
}

/// Founds a cluster with the member 1, and these permits.
fn found(permits: impl IntoIterator<Item = Permit>) -> Run {
    let mut run = Run::new();
    run.done(Command::PutMember(member(1, "m1", 1)));
    run.store.mark_as_etcd3(permits);
    run
}

/// Applies a change through its log entry, and continues with the store's image.
fn change(run: &mut Run, change: &PermitChange) {
    let entry = codec::entry(run.clock, None, &codec::encode_permit_change(change));
    let entry = codec::decode_entry(&entry).expect("valid");
    let hash = run.store.hash();
    assert_eq!(run.store.apply_entry(&entry, 1, &mut run.events), Ok(None));
    assert_ne!(run.store.hash(), hash);
    let image = image::encode(&run.store).collect::<Vec<_>>().concat();
    let decoded = image::decode(&image, HistoryLimits::default()).expect("valid");
    assert_eq!(decoded.permits, run.store.permits);
    run.store = decoded;
}

#[test]
fn a_cluster_forms_when_a_majority_of_its_voters_has_joined() {
    assert!(!found([permit(2, true)]).store.is_forming());
    let mut run = found((2..=6).map(|number| permit(number, number == 6)));
    for number in [2, 3, 4, 6] {
        run.done(Command::PutMember(member(number, &format!("m{number}"), 1)));
    }
    change(&mut run, &PermitChange::Hold(id(6)));
    change(&mut run, &PermitChange::Promote(id(2)));
    assert!(run.store.is_forming(), "two of five voters, and learners");
    change(&mut run, &PermitChange::Promote(id(3)));
    assert!(run.store.is_etcd3() && !run.store.is_forming());
    assert!(run.store.unused_permits().eq([&permit(5, false)]));
    assert!(run.store.missing_voters().eq([id(4), id(5)]));
    change(&mut run, &PermitChange::Promote(id(4)));
    change(
        &mut run,
        &PermitChange::Put(Permit {
            name: String::new(),
            ..permit(5, false)
        }),
    );
    assert!(run.store.missing_voters().eq([id(5)]), "it has moved");
    assert_eq!(run.apply(remove(5, "")), Ok(None));
    for number in 7..12 {
        change(&mut run, &PermitChange::Put(permit(number, false)));
    }
    assert!(!run.store.is_forming(), "it forms once");
    assert_eq!(run.store.missing_voters().count(), 0);
}

#[test]
fn a_replacement_inherits_the_permit_or_the_hold_and_a_removal_ends_it() {
    let mut run = found([permit(2, true), permit(9, true)]);
    let replace = |old, new| Command::ReplaceMember {
        old: id(old),
        member: member(new, "m2", 2),
    };
    run.done(Command::PutMember(member(2, "m2", 2)));
    run.done(replace(2, 3));
    assert!(run.store.permit(id(2)).is_none() && run.store.permit(id(3)).is_some());
    change(&mut run, &PermitChange::Hold(id(3)));
    run.done(replace(3, 4));
    assert!(run.store.stays_learner(id(4)) && run.store.permit(id(4)).is_none());
    run.done(remove(4, "m2"));
    assert_eq!(run.apply(remove(9, "")), Ok(None));
    assert_eq!(run.store.permits, found([]).store.permits);
    assert!(run.store.is_removed(id(9)));
}

#[test]
fn a_recovered_cluster_keeps_the_mark_and_waits_for_nobody() {
    let mut run = found([permit(2, false), permit(3, false)]);
    run.store.drop_permits();
    assert!(run.store.is_etcd3() && !run.store.is_forming());
    assert_eq!(run.store.join_permits().count(), 0);
}

#[test]
fn a_stored_image_of_version_4_opens_whole() {
    let file = include_bytes!("../../../../tests/data/cluster-version-4/image");
    let store = image::decode(file, HistoryLimits::default()).expect("valid");
    assert_eq!(image::encode(&store).collect::<Vec<_>>().concat(), file);
    assert!(store.is_etcd3() && !store.is_forming());
    let listed = store.listed_members().into_iter().map(|member| {
        let client_urls = store.client_urls(member.id).join(",");
        let peer_urls = member.peer_urls.join(",");
        format!(
            "{} {} {peer_urls} {client_urls} {}",
            member.id, member.name, member.is_learner
        )
    });
    assert_eq!(
        listed.collect::<Vec<_>>(),
        [
            "4fd77011ab5584c6  https://127.0.0.1:3,https://127.0.0.1:4  false",
            "c9302f056a571f66 m0 http://127.0.0.1:11204 http://10.0.0.1:2379,http://127.0.0.1:2379 false",
            "cea67b448263b48f m1 http://127.0.0.1:11207  true",
        ]
    );
}

#[test]
fn the_commands_of_version_4_keep_their_bytes() {
    let (two, urls) = (b"\x02\0\0\0\0\0\0\0", b"\x02\x0ahttp://a:2\x0ahttp://b:2");
    for (change, bytes) in [
        (
            PermitChange::Put(permit(2, true)),
            [&b"\x17\x01"[..], two, b"\x02m2", urls, b"\x01"].concat(),
        ),
        (PermitChange::Hold(id(2)), [&b"\x17\x02"[..], two].concat()),
        (
            PermitChange::Promote(id(2)),
            [&b"\x17\x03"[..], two].concat(),
        ),
        (PermitChange::Mark, b"\x17\x04".to_vec()),
    ] {
        assert_eq!(codec::encode_permit_change(&change), bytes);
        assert!(!codec::is_forwardable(&bytes));
    }
    let bytes = [&b"\x18"[..], two, urls].concat();
    assert_eq!(
        codec::encode_client_urls(id(2), &permit(2, true).peer_urls),
        bytes
    );
    assert!(codec::is_forwardable(&bytes));
}
