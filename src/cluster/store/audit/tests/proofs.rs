//! Tests of the proofs of authors, as a host that reads its hooks sees them.

use std::collections::BTreeSet;

use oxetcd_base::access::{GUEST, Permissions};
use oxetcd_fleet::hook_keys::{Distrust, HookPrefixes};

use super::*;

const KEY: &str = "/s/hook";
const UNPROVEN: Option<Distrust> = Some(Distrust::Unproven);

impl Site {
    /// Returns a site with a hook from before access control, which is now on. Guests may still write v2 keys.
    fn with_old_hook(api: Api) -> Self {
        let mut site = Self::at(ClusterVersion::V6, api);
        site.apply_hook(Principal::Root, "old");
        assert_eq!(site.distrust(), Some(Distrust::NoAccessControl));

        site.change_rules(Change::CreateUser {
            name: "root".to_owned(),
            password: "hash".to_owned(),
            roles: BTreeSet::new(),
        });
        site.change_rules(Change::Enable);
        site
    }

    fn without_guests(api: Api) -> Self {
        let mut site = Self::with_old_hook(api);
        site.change_rules(Change::RemoveRole(GUEST.to_owned()));
        site
    }

    fn change_rules(&mut self, change: Change) {
        self.run(&Command::ChangeAccess(change));
    }

    /// Applies the hook. Returns the ID of the change, or 0 if nothing was written.
    fn apply_hook(&mut self, caller: Principal, value: &str) -> u64 {
        let wanted = WantedKeys {
            api: self.api,
            prefixes: vec!["/s".to_owned()],
            keys: vec![(KEY.to_owned(), value.into())],
            hook_prefixes: vec!["/s".to_owned()],
            ..WantedKeys::default()
        };
        let command = HistoryCommand {
            token: [self.sent.len() as u64, 2],
            caller,
            order: HistoryOperation::Apply(ApplyRequest {
                wanted,
                undo_on_failure: true,
                ..ApplyRequest::default()
            }),
        };

        self.send(&codec::encode_history_command(&command));
        let result = self.store.find_order_result(command.token);
        result.expect("applied").id.unwrap_or(0)
    }

    /// Writes the hook without a value, which removes its TTL or its lease.
    fn refresh_hook(&mut self) {
        let refresh = Command::Refresh {
            path: path(KEY),
            condition: Condition::default(),
            ttl: None,
        };
        let put = Op::Put(mvcc::Put {
            key: KEY.into(),
            ignore_value: true,
            ..mvcc::Put::default()
        });
        self.send(&self.encode_write(&refresh, put));
    }

    pub(super) fn reopen(&mut self) {
        let hash = self.store.hash();
        self.store = image::decode(&self.to_image(), HistoryLimits::default()).expect("valid");
        assert_eq!(self.store.hash(), hash);
    }

    fn distrust(&self) -> Option<Distrust> {
        let query = HookPrefixes {
            api: self.api,
            prefixes: vec!["/s".to_owned()],
        };
        let found = self.store.read_hook_keys(&Principal::Root, &query);
        found.expect("readable").keys[0].distrust
    }
}

#[test]
fn an_apply_of_the_same_value_writes_an_unproven_hook_once() {
    for api in APIS {
        let mut site = Site::without_guests(api);
        assert_eq!(site.distrust(), UNPROVEN);

        let rewrite = site.apply_hook(Principal::Root, "old");
        assert_eq!(site.distrust(), None);
        assert_eq!(site.apply_hook(Principal::Root, "old"), 0);

        site.undo(rewrite).expect("undone");
        assert_eq!(site.distrust(), UNPROVEN);
    }
}

#[test]
fn an_apply_rewrites_a_hook_beside_a_client_if_the_history_lacks_its_author() {
    for (version, expected) in [
        (ClusterVersion::V10, Some(Distrust::Client)),
        (ClusterVersion::V11, None),
    ] {
        let mut site = Site::without_guests(Api::V2);
        site.store.upgrade(version);
        site.change_rules(Change::CreateRole {
            name: "shop.client.ci".to_owned(),
            permissions: Permissions {
                read: BTreeSet::new(),
                write: ["/s/*".to_owned()].into(),
            },
        });
        site.apply_hook(Principal::Root, "good");
        assert_eq!(site.distrust(), None);

        // Evict all records.
        site.store.audit.queues = std::sync::Arc::default();
        site.store.audit.changes_by_keys.clear();
        assert_eq!(site.distrust(), Some(Distrust::Client));

        site.apply_hook(Principal::Root, "good");
        assert_eq!(site.distrust(), expected);
        assert_eq!(site.apply_hook(Principal::Root, "good"), 0);
    }
}

#[test]
fn no_write_that_a_guest_could_have_made_is_proven() {
    let mut site = Site::with_old_hook(Api::V2);

    site.apply_hook(Principal::Anonymous, "applied by a guest");
    assert_eq!(site.distrust(), UNPROVEN);
    site.apply_hook(Principal::Root, "applied by root");
    assert_eq!(site.distrust(), None);

    site.put(KEY, "set by anyone", None);
    site.change_rules(Change::RemoveRole(GUEST.to_owned()));
    assert_eq!(site.distrust(), UNPROVEN);
}

#[test]
fn only_a_write_that_has_the_value_proves_it() {
    for api in APIS {
        let mut site = Site::without_guests(api);
        site.refresh_hook();
        assert_eq!(site.distrust(), UNPROVEN);

        site.put(KEY, "old", None);
        site.refresh_hook();
        assert_eq!(site.distrust(), None);

        site.put(KEY, "temporary", TTL);
        assert_eq!(site.distrust(), Some(Distrust::Temporary));
        site.refresh_hook();
        assert_eq!(site.distrust(), UNPROVEN);
    }
}

#[test]
fn an_undo_restores_a_value_with_the_proof_that_it_had() {
    for api in APIS {
        for is_automatic in [false, true] {
            let mut site = Site::without_guests(api);
            let first = site.apply_hook(Principal::Root, "first");
            let second = site.apply_hook(Principal::Root, "second");
            site.reopen();

            for (id, value, distrust) in [(second, "first", None), (first, "old", UNPROVEN)] {
                if is_automatic {
                    assert!(site.store.undo_automatically(id, None, &mut Vec::new()));
                } else {
                    site.undo(id).expect("undone");
                }
                assert_eq!(site.read()[KEY], value);
                assert_eq!(site.distrust(), distrust);
            }
        }
    }
}

#[test]
fn a_proof_outlasts_its_record_a_restore_and_the_tracking_but_not_its_value() {
    for api in APIS {
        let mut site = Site::without_guests(api);
        let change = site.apply_hook(Principal::Root, "good");

        for filler in ["a", "b", "c", "d", "e"] {
            site.put("/s/large", &filler.repeat(RECORD_BYTES_MAX / 4), None);
        }
        site.remove_all("/s/large");
        assert_eq!(site.undo(change), Err(ChangeRefusal::Unknown(change)));

        site.order(HistoryOperation::Untrack(site.prefix("/s")))
            .expect("untracked");
        site.store.skip_indices();
        site.reopen();
        assert_eq!(site.distrust(), None);

        site.put(KEY, "unrecorded", None);
        assert_eq!(site.distrust(), Some(Distrust::Untracked));
    }
}

#[test]
fn an_image_has_a_proof_in_the_documented_form() {
    let mut site = Site::without_guests(Api::V3);
    site.apply_hook(Principal::Root, "good");

    // The kind, the keyspace, the key with its length, and the revision of the second write.
    let records = site.store.audit.to_image();
    assert_eq!(
        records.last().expect("a record"),
        &b"\x07\x01\x07/s/hook\x03"[..]
    );
}

#[test]
fn a_stored_apply_with_hooks_proves_an_equal_value() {
    let stored = include_bytes!("../../../../../tests/data/cluster-version-6/apply-hooks.command");
    let mut site = Site::without_guests(Api::V3);
    assert_eq!(site.distrust(), UNPROVEN);

    site.send(stored);
    assert_eq!(site.read()[KEY], "old");
    assert_eq!(site.distrust(), None);
}

#[test]
fn cluster_version_5_serves_no_hooks() {
    let store = Site::new(Api::V2).store;
    let found = store.read_hook_keys(&Principal::Root, &HookPrefixes::default());
    assert_eq!(found, Err(ChangeRefusal::NoProofs));
}
