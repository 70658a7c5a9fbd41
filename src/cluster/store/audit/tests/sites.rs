//! Tests of the rights and the hooks that workers get from a site.

use std::sync::Arc;

use serde_json::{Value, json};

use oxetcd_base::access::hosts::{Enrolment, HostChange, HostIdentity, KeyId};
use oxetcd_base::access::{Need, Permissions, site_layout as layout};
use oxetcd_base::cluster::join_token::ShortId;
use oxetcd_fleet::rollout::history::ChangeHistory;

use super::*;
use crate::audit::codec::{decode_record, encode_record};
use crate::audit::log::AuditLog;

const ASSIGNMENTS: &str = "/sites/live/inventory/assignments";
const SECRET: &str = "/sites/live/secrets/shop/password";

/// The number of the host that is enrolled as a client. The lower numbers are workers.
const CLIENT: u8 = 3;

fn identity(number: u8) -> HostIdentity {
    HostIdentity {
        key: KeyId([number; 32]),
        role: "live.host".to_owned(),
    }
}

fn shop_on(number: u8) -> Value {
    let name = format!("h{number}");
    json!({name: {"key": identity(number).key.to_hex(), "services": ["shop"]}})
}

fn to_request(targets: &Value) -> ApplyRequest {
    let document = json!({"format": 1, "targets": targets}).to_string();
    ApplyRequest {
        wanted: WantedKeys {
            prefixes: layout::list_prefixes("live"),
            keys: vec![
                (ASSIGNMENTS.to_owned(), document.into()),
                ("/sites/live/hooks/shop".to_owned(), "{}".into()),
            ],
            hook_prefixes: vec!["/sites/live/inventory".to_owned()],
            ..WantedKeys::default()
        },
        ..ApplyRequest::default()
    }
}

impl Site {
    fn with_hosts(version: ClusterVersion) -> Self {
        let mut site = Self::at(version, Api::V2);
        let roles = HostChange::Secure(layout::list_roles("live"));
        site.store.change_hosts(&roles).expect("secured");

        for number in 1..=CLIENT {
            let change = HostChange::Enrol {
                name: format!("h{number}"),
                enrolment: Enrolment {
                    identity: identity(number),
                    token: (number != CLIENT).then_some(ShortId([7; 8])),
                    cas: [ShortId([9; 8])].into(),
                },
                replaces: None,
                terms: None,
            };
            site.store.change_hosts(&change).expect("enrolled");
        }
        site
    }

    /// Applies the site. Returns the ID of the change, or 0 if nothing was written.
    fn assign(&mut self, targets: &Value) -> u64 {
        let applied = self.order(HistoryOperation::Apply(to_request(targets)));
        applied.expect("applied").id.unwrap_or(0)
    }

    /// Returns the store as a member would load it from a snapshot, which must make no difference.
    fn load_copy(&self) -> Store {
        let copy = image::decode(&self.to_image(), HistoryLimits::default()).expect("valid");
        assert_eq!(copy.hash(), self.store.hash());
        assert_eq!(copy.access_hash(), self.store.access_hash());
        assert_eq!(copy.site_grants, self.store.site_grants);
        copy
    }

    fn host_may(&self, number: u8, need: Need, key: &str) -> bool {
        let store = self.load_copy();
        let caller = Principal::Host(Arc::new(identity(number)));
        store.access().allows(store.subject(&caller), need, key)
    }

    fn list_secret_readers(&self) -> Vec<u8> {
        (1..=CLIENT)
            .filter(|number| self.host_may(*number, Need::Read, SECRET))
            .collect()
    }

    /// Returns the number of a worker's hooks, and whether that list is deliberate.
    fn count_site_hooks(&self, number: u8) -> (usize, bool) {
        let caller = Principal::Host(Arc::new(identity(number)));
        let listed = self
            .load_copy()
            .read_site_hooks(&caller, "live", &format!("h{number}"))
            .expect("readable");
        (listed.hooks.keys.len(), listed.is_deliberate)
    }
}

#[test]
fn a_worker_reads_its_services_and_announces_itself() {
    let mut site = Site::with_hosts(ClusterVersion::V7);
    site.assign(&shop_on(1));

    for (need, key, expected) in [
        (Need::Read, "/sites/live/hooks/shop", true),
        (Need::Read, "/sites/live/services/shop/vars", true),
        (Need::Read, "/sites/live/hooks/edge", false),
        (Need::Read, "/sites/live/secrets/", false),
        (Need::Read, "/sites/live/secrets/shop2/password", false),
        (Need::Read, "/sites/test/secrets/shop/password", false),
        (Need::Write, "/services/live.shop/h1", true),
        (Need::Write, "/services/live.shop/h2", false),
        (Need::Write, "/services/live.edge/h1", false),
        (Need::Write, SECRET, false),
    ] {
        assert_eq!(site.host_may(1, need, key), expected, "{need:?} {key}");
    }
}

#[test]
fn rights_move_and_are_undone_with_the_assignments() {
    let mut site = Site::with_hosts(ClusterVersion::V7);
    assert_eq!(site.count_site_hooks(1), (0, false));
    let first = site.assign(&shop_on(1));

    let second = site.assign(&shop_on(2));
    let moves = site.store.list_reassignments(second);
    let moves = moves
        .iter()
        .map(|moved| (moved.host.as_str(), moved.is_gain));
    assert_eq!(Vec::from_iter(moves), [("h1", false), ("h2", true)]);
    assert_eq!(site.list_secret_readers(), [2]);
    assert_eq!(site.count_site_hooks(1), (0, true));

    site.undo(second).expect("undone");
    assert_eq!(site.list_secret_readers(), [1]);
    assert_eq!(site.count_site_hooks(1), (1, true));

    site.undo(first).expect("undone");
    assert!(site.list_secret_readers().is_empty());
    assert_eq!(site.count_site_hooks(1), (0, true));
}

#[test]
fn a_role_covers_neither_a_client_nor_a_named_worker_with_another_key() {
    let mut site = Site::with_hosts(ClusterVersion::V7);
    site.assign(&json!({
        "h1": {"key": identity(9).key.to_hex(), "services": ["shop"]},
        "@live.host": {"services": ["shop"]},
    }));

    assert_eq!(site.list_secret_readers(), [2]);
    assert_eq!(site.count_site_hooks(1), (0, false));
}

#[test]
fn a_site_gives_no_right_that_its_role_lacks() {
    let mut site = Site::with_hosts(ClusterVersion::V7);
    site.assign(&shop_on(1));
    site.run(&Command::ChangeAccess(Change::UpdateRole {
        name: "live.apply".to_owned(),
        grant: Permissions::default(),
        revoke: Permissions {
            read: ["/sites/live/*".to_owned()].into(),
            ..Permissions::default()
        },
    }));

    assert!(site.list_secret_readers().is_empty());
}

#[test]
fn an_accident_ends_the_rights_but_retires_nothing() {
    let accidents: [fn(&mut Site); 5] = [
        |site| site.remove_all("/sites"),
        |site| site.put(ASSIGNMENTS, "{", None),
        |site| site.put(ASSIGNMENTS, r#"{"format":1,"targets":{}}"#, None),
        |site| {
            site.run(&Command::ChangeAccess(Change::RemoveRole(
                "live.apply".to_owned(),
            )))
        },
        |site| {
            let untrack = HistoryOperation::Untrack(site.prefix("/sites"));
            site.order(untrack).expect("untracked");
        },
    ];

    for (number, accident) in accidents.into_iter().enumerate() {
        let mut site = Site::with_hosts(ClusterVersion::V7);
        site.assign(&shop_on(1));
        accident(&mut site);

        assert!(site.list_secret_readers().is_empty(), "{number}");
        assert_eq!(site.count_site_hooks(1), (0, false), "{number}");
    }
}

#[test]
fn restored_assignments_retire_nothing_until_the_next_apply() {
    let mut site = Site::with_hosts(ClusterVersion::V7);
    site.assign(&shop_on(1));
    site.store.skip_indices();
    site.store.record_restore("n1", WallTime::default());
    assert_eq!(site.count_site_hooks(1), (1, false));

    assert_ne!(site.assign(&shop_on(1)), 0);
    assert_eq!(site.count_site_hooks(1), (1, true));
    assert_eq!(site.assign(&shop_on(1)), 0);
}

#[test]
fn sites_begin_at_cluster_version_7() {
    let mut site = Site::with_hosts(ClusterVersion::V6);
    let hash = site.store.access_hash();
    site.assign(&shop_on(1));
    assert!(site.list_secret_readers().is_empty());
    assert_eq!(site.store.access_hash(), hash);

    site.store.upgrade(ClusterVersion::V7);
    assert_eq!(site.list_secret_readers(), [1]);
}

#[test]
fn the_first_host_is_stored_with_its_change() {
    for after in [None, Some(0)] {
        let apply = HistoryOperation::Apply(ApplyRequest {
            first: Some("h1".to_owned()),
            after,
            ..to_request(&shop_on(1))
        });
        assert!(
            Site::with_hosts(ClusterVersion::V6)
                .order(apply.clone())
                .is_err()
        );

        let mut site = Site::with_hosts(ClusterVersion::V7);
        let id = site.order(apply).expect("applied").id.expect("a change");
        let change = site.load_copy().find_change(id).expect("recorded");
        assert_eq!(change.first.as_deref(), Some("h1"));
    }
}

#[test]
fn an_apply_with_a_first_host_keeps_its_bytes() {
    let stored = include_bytes!("../../../../../tests/data/cluster-version-7/apply-first.command");
    let encoded = codec::encode_history_command(&HistoryCommand {
        token: [7, 1],
        caller: Principal::Root,
        order: HistoryOperation::Apply(ApplyRequest {
            wanted: WantedKeys {
                api: Api::V2,
                prefixes: vec!["/t".to_owned()],
                keys: vec![("/t/a".to_owned(), "x".into())],
                file: "site.yaml".to_owned(),
                hook_prefixes: Vec::new(),
            },
            message: "why".to_owned(),
            undo_on_failure: true,
            first: Some("h1".to_owned()),
            after: Some(300),
            ..ApplyRequest::default()
        }),
    });
    assert_eq!(encoded.to_vec(), stored.to_vec());

    let mut site = Site::at(ClusterVersion::V7, Api::V2);
    site.send(stored);
    let applied = site.store.find_order_result([7, 1]).expect("applied");
    let change = site.store.find_change(applied.id.expect("a change"));
    assert_eq!(change.expect("recorded").first.as_deref(), Some("h1"));
}

#[test]
fn a_change_with_a_first_host_keeps_its_bytes() {
    let stored = Bytes::from_static(include_bytes!(
        "../../../../../tests/data/cluster-version-7/first.change"
    ));
    let record = decode_record(&stored).expect("valid");

    assert_eq!(record.first.as_deref(), Some("h1"));
    assert_eq!(record.since, Some(8));
    assert!(record.proven_before.is_empty());
    assert_eq!(encode_record(&record), stored);
}

#[test]
fn a_head_with_applied_sites_keeps_its_bytes() {
    let stored = Bytes::from_static(include_bytes!(
        "../../../../../tests/data/cluster-version-7/sites.head"
    ));
    let mut log = AuditLog::default();
    log.read_image_record(&stored, true).expect("valid");

    assert_eq!(Vec::from_iter(&log.head.deliberate_sites), ["live", "test"]);
    assert_eq!(log.to_image(), [stored]);
}
