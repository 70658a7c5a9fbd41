//! The stored form of the records, and their migration from cluster version 5.

use serde_json::{Value, json};

use oxetcd_fleet::rollout::state::RecordUpdate;

use super::site::*;

const HOST_A: &str = r#"["participant","v2","/app","app","a"]"#;

fn read(site: &Site, name: &str) -> Value {
    serde_json::from_str(&site.table.documents()[name]).expect("JSON")
}

fn write(site: &mut Site, name: &str, document: &Value) {
    let documents = vec![(name.to_owned(), Some(document.to_string()))];
    let update = RecordUpdate {
        revision: site.revision(),
        documents,
    };
    assert!(site.table.apply(&update));
    assert!(!site.table.apply(&update), "its revision is outdated now");
}

#[test]
fn the_fields_and_records_of_a_later_release_survive_a_decision() {
    let mut site = Site::new("a");
    let mut document = read(&site, HOST_A);
    document["later"] = json!(1);
    document["hook"]["later"] = json!([2]);
    document["state"]["later"] = json!("only while applied");
    write(&mut site, HOST_A, &document);
    write(&mut site, r#"["later"]"#, &json!(3));

    assert_eq!(site.ask("a", 2), "ok");
    let document = read(&site, HOST_A);
    assert_eq!(document["later"], json!(1));
    assert_eq!(document["hook"]["later"], json!([2]));
    assert_eq!(document["state"].get("later"), None);
    assert_eq!(read(&site, r#"["later"]"#), json!(3));
    assert_eq!(site.table.find_unreadable(), None);
}

#[test]
fn a_record_in_an_unknown_state_is_reported() {
    let mut site = Site::new("a");
    write(&mut site, HOST_A, &json!({"state": {"kind": "later"}}));
    assert_eq!(site.table.find_unreadable(), Some(HOST_A));
}

#[test]
fn a_turn_a_halt_and_a_drain_survive_the_migration_a_snapshot_and_a_rename() {
    // The change has failed on a, c has the turn of the hook db, and e is drained.
    let mut site = Site::before_migration();
    site.load_migrated("halt-turn-and-drain");
    assert_eq!(site.ask("b", 2), HALTED);
    for (old, new) in [("a", "x"), ("c", "y"), ("e", "z")] {
        site.table.rename(old, new);
    }

    assert_eq!(site.ask("b", 2), "the change failed on x (exit 1)");
    assert_eq!(site.ask("d/db", 2), "y has the turn");
    assert_eq!(site.ask("z", 2), "this host is drained");
    assert_eq!(site.ask("b", 3), "x goes first");
}
