//! The paths of the peer port, and the JSON of the endpoints for members.

use proptest::prelude::*;

use oxetcd_base::cluster::MemberKey;

use super::*;

fn member() -> Member {
    Member {
        id: MemberId::new(0xfeed).expect("not zero"),
        key: PublicKey::new([7; 32]),
        name: "ein Döner".to_owned(),
        client_url: "http://[::1]:4001".to_owned(),
        peer_url: "http://[::1]:7001".to_owned(),
    }
}

fn member_list() -> MemberList {
    MemberList {
        has_vacancy: false,
        cluster: ClusterId::new(9).expect("not zero"),
        members: vec![member()],
        leader: Some(member().id),
        settings: Settings::parse(b"{\"activeSize\":3,\"syncInterval\":1.25}"),
    }
}

#[test]
fn every_endpoint_has_one_path() {
    for (path, endpoint) in [
        (member_list_path(), PeerPage::MemberList),
        ("/v2/admin/config", PeerPage::Settings),
        ("/v2/admin/machines", PeerPage::Members),
        ("/v2/admin/machines/a b", PeerPage::Member("a b")),
        ("/remove/a b", PeerPage::Remove("a b")),
        ("/version/2/check", PeerPage::VersionCheck("2")),
    ] {
        assert_eq!(PeerPage::parse(path), Some(endpoint), "{path}");
    }
    for path in [
        "/",
        "/v2/admin",
        "/v2/admin/",
        "/v2/admin/machines/",
        "/v2/admin/machines/a/b",
        "/v2/admin/none",
        "/remove/",
        "/version/check",
        "/version//check",
        "/version/2",
        "/v2/keys/",
        "/v2/leader",
        "/v2/members",
        "/oxetcd",
        "/oxetcd/join",
    ] {
        assert_eq!(PeerPage::parse(path), None, "{path}");
    }
    assert_eq!(PeerPage::member_path("a b"), "/v2/admin/machines/a%20b");
}

#[test]
fn every_kind_of_refusal_has_a_status_of_its_own() {
    for status in 100..600 {
        if let Some(kind) = from_status(status) {
            assert_eq!(to_status(kind), status);
        }
    }
    assert_eq!(from_status(403), Some(RefusalKind::Full));
    assert_eq!(from_status(200), None);
}

#[test]
fn responses_round_trip() {
    let key = MemberKey::from_seed([1; 32]).expect("a key");
    let (cluster, id) = (ClusterId::new(7).expect("not zero"), member().id);
    let admitted = (id, member().key);
    let response = JoinAnswer {
        cluster,
        members: vec![member()],
        admissions: AdmissionChain::default().admit(cluster, (id, &key), admitted),
    };
    let body = encode_join_answer(&response);
    assert_eq!(
        decode_admission(&body, |listed| listed.id == id),
        Ok(response)
    );
    let other = MemberId::new(1).expect("not zero");
    let not_listed = decode_admission(&body, |listed| listed.id == other);
    assert_eq!(not_listed, Err(Malformed::NotListed));
}

#[test]
fn refusals_keep_what_the_client_needs() {
    let decoded = |refusal: &Refusal| {
        let status = to_status(refusal.kind());
        decode_refusal(status, &encode_refusal(refusal)).expect("ours")
    };
    for refusal in [
        Refusal::Removed,
        Refusal::Full(Box::new(member_list())),
        Refusal::NotLeader {
            leader: Some("http://10.0.0.1:7001".to_owned()),
        },
    ] {
        assert_eq!(decoded(&refusal), refusal);
    }
    for refusal in [
        Refusal::NameTaken {
            name: "a".to_owned(),
            holder: member().id,
        },
        Refusal::NotLeader { leader: None },
        Refusal::Busy,
        Refusal::Invalid("no".to_owned()),
    ] {
        let reported = Refusal::Reported {
            kind: refusal.kind(),
            message: refusal.to_string(),
        };
        assert_eq!(decoded(&refusal), reported);
    }
    assert_eq!(decode_refusal(409, b"<html>"), None);
}

#[test]
fn refusals_are_written_byte_for_byte() {
    let list = "{\"oxetcd\":1,\"cluster\":\"0000000000000009\",\"members\":[{\"id\":\"000000000000feed\",\"key\":\"KEY\",\
        \"name\":\"ein Döner\",\"client_url\":\"http://[::1]:4001\",\"peer_url\":\"http://[::1]:7001\"}],\
        \"leader\":\"000000000000feed\",\
        \"settings\":{\"activeSize\":3,\"removeDelay\":1800,\"syncInterval\":1.25}}";
    let shown = String::from_utf8(encode_member_list(&member_list())).expect("text");
    let list = list.replace("KEY", &"07".repeat(32));
    let json: Value = serde_json::from_str(&list).expect("JSON");
    let shown_json: Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(shown_json, json);
    let leader = Some("http://a:7001".to_owned());
    let refusal = encode_refusal(&Refusal::NotLeader { leader });
    assert_eq!(
        String::from_utf8_lossy(&refusal),
        "{\"message\":\"not the leader, which is at http://a:7001\",\
         \"leader\":\"http://a:7001\"}\n"
    );
}

#[test]
fn member_lists_round_trip() {
    let list = member_list();
    let json = encode_member_list(&list);
    assert_eq!(decode_member_list(&json), Ok(list.clone()));
    let leaderless = MemberList {
        leader: None,
        ..list
    };
    let json = encode_member_list(&leaderless);
    assert_eq!(decode_member_list(&json), Ok(leaderless));
}

#[test]
fn invalid_member_lists_are_refused() {
    let json = String::from_utf8(encode_member_list(&member_list())).expect("text");
    for (from, to) in [
        ("1.25", "\"x\""),
        ("\"oxetcd\":1", "\"oxetcd\":2"),
        ("0000000000000009", "9"),
        ("0707", "xy07"),
        ("http://[::1]:7001", "nowhere at all"),
    ] {
        assert!(json.contains(from), "{from}");
        let bad = json.replace(from, to);
        assert!(decode_member_list(bad.as_bytes()).is_err(), "{bad}");
    }
}

proptest! {
    #[test]
    fn no_bytes_panic(body in proptest::collection::vec(any::<u8>(), 0..200), status: u16) {
        let _ = decode_refusal(status, &body);
        let _ = decode_admission(&body, |listed| listed.id == member().id);
        let _ = decode_member_list(&body);
    }
}
