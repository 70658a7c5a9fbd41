//! The renewal of several announced keys in one entry.

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;
use oxetcd_base::cluster::ClusterVersion;
use oxetcd_fleet::renewal::Renewal;

use super::*;

fn renewal(api: Api, key: &str, index: u64, ttl: u32) -> Renewal {
    Renewal {
        api,
        key: key.to_owned(),
        index,
        ttl,
    }
}

/// Applies renewals that were authorized under `rules`, and returns for each whether it has succeeded.
fn renew(run: &mut Run, rules: u64, renewals: &[Renewal]) -> Result<Vec<bool>, Error> {
    let entry = LogEntry::KeyRenewals {
        stamp: run.clock,
        id: None,
        command: KeyRenewals {
            caller: Principal::Root,
            rules,
            renewals: renewals.to_vec(),
        },
    };

    let Some(Outcome::Transaction(outcome)) = run.store.apply_entry(&entry, 1, &mut run.events)?
    else {
        panic!("no results");
    };
    let results = outcome.results.iter();
    Ok(results
        .map(|event| event.action == Action::CompareAndSwap)
        .collect())
}

#[test]
fn the_command_of_cluster_version_6_keeps_its_encoding() {
    let stored = include_bytes!("../../../../tests/data/cluster-version-6/renewals.command");
    let command = KeyRenewals {
        caller: Principal::Root,
        rules: 7,
        renewals: vec![
            renewal(Api::V2, "/a", 300, 30),
            renewal(Api::V3, "b", 5, 10),
        ],
    };
    assert_eq!(codec::encode_key_renewals(&command), stored[..]);

    let stamp = ClusterTime::ZERO;
    let decoded = codec::decode_entry(&codec::entry(stamp, None, stored)).expect("an entry");
    assert_eq!(
        decoded,
        LogEntry::KeyRenewals {
            stamp,
            id: None,
            command
        }
    );

    assert!(!codec::needs_space(stored));
    for length in 0..=stored.len() {
        assert_eq!(
            codec::is_forwardable(&stored[..length]),
            length == stored.len()
        );
    }
}

#[test]
fn each_key_has_its_own_condition_and_ttl() {
    let mut run = Run::new();
    run.store.upgrade(ClusterVersion::V6);
    let outdated = run.done(set_for("/changed", "old", 5)).index();
    run.done(set_for("/changed", "new", 5));
    let permanent = run.done(set("/permanent", "")).index();
    let short = run.done(set_for("/short", "", 5)).index();
    let long = run.done(set_for("/long", "", 5)).index();
    run.events.clear();

    let renewals = [
        renewal(Api::V2, "/changed", outdated, 60),
        renewal(Api::V2, "/changed", 0, 60),
        renewal(Api::V2, "/short", short, 10),
        renewal(Api::V2, "/permanent", permanent, 1),
        renewal(Api::V3, "/long", long, 60),
        renewal(Api::V2, "/long", long, 60),
    ];
    let rules = run.store.access_hash();
    let results = renew(&mut run, rules, &renewals).expect("results");
    assert_eq!(results, [false, false, true, false, false, true]);
    assert!(run.events.is_empty());

    for left in [
        &["/long", "/permanent", "/short"][..],
        &["/long", "/permanent"],
    ] {
        run.wait(Duration::from_secs(6));
        run.apply(Command::Expire).expect("an expiry");
        assert_eq!(run.keys(), left);
    }
}

#[test]
fn nothing_is_renewed_below_version_6_or_under_other_rules() {
    for (version, rule_difference) in [(ClusterVersion::V5, 0), (ClusterVersion::V6, 1)] {
        let mut run = Run::new();
        run.store.upgrade(version);
        let index = run.done(set_for("/a", "", 5)).index();

        let rules = run.store.access_hash() ^ rule_difference;
        assert!(renew(&mut run, rules, &[renewal(Api::V2, "/a", index, 60)]).is_err());
        assert_eq!(run.store.index(), index);
    }
}
