//! Rights as etcd 2 grants them.

use std::collections::BTreeSet;

use super::*;

fn set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}

fn permissions(read: &[&str], write: &[&str]) -> Permissions {
    Permissions {
        read: set(read),
        write: set(write),
    }
}

fn create_user(name: &str, roles: &[&str]) -> Change {
    Change::CreateUser {
        name: name.to_owned(),
        password: "hash".to_owned(),
        roles: set(roles),
    }
}

fn update_user(name: &str, grant: &[&str], revoke: &[&str]) -> Change {
    Change::UpdateUser {
        name: name.to_owned(),
        password: None,
        grant: set(grant),
        revoke: set(revoke),
    }
}

fn create_role(name: &str, read: &[&str], write: &[&str]) -> Change {
    Change::CreateRole {
        name: name.to_owned(),
        permissions: permissions(read, write),
    }
}

fn update_role(name: &str, grant: Permissions, revoke: Permissions) -> Change {
    let name = name.to_owned();
    Change::UpdateRole {
        name,
        grant,
        revoke,
    }
}

fn rules(changes: &[Change]) -> Rules {
    let mut rules = Rules::default();
    for change in changes {
        rules.apply(change).expect("applied");
    }
    rules
}

fn user(rules: &Rules, name: &str) -> Principal {
    Principal::User {
        name: name.to_owned(),
        password: rules.users[name].password_number,
    }
}

#[test]
fn without_access_control_only_root_changes_the_cluster() {
    let rules = Rules::default();
    for need in [Need::Nothing, Need::Read, Need::Write, Need::WriteBelow] {
        assert!(rules.allows(&Principal::Anonymous, need, "/a"), "{need:?}");
    }
    assert!(!rules.allows(&Principal::Anonymous, Need::ChangeCluster, ""));
    assert!(rules.allows(&Principal::Root, Need::ChangeCluster, ""));
}

#[test]
fn a_pattern_is_one_key_or_a_prefix() {
    let rules = rules(&[
        create_user(ROOT, &[]),
        create_role("r", &["/one", "/all/*", "/pre*"], &["/one", "/all/*"]),
        create_user("u", &["r", "missing"]),
        Change::Enable,
    ]);
    let caller = user(&rules, "u");
    for (need, key, expected) in [
        (Need::Read, "/one", true),
        (Need::Read, "/one/more", false),
        (Need::Read, "/all", false),
        (Need::Read, "/all/a/b", true),
        (Need::Read, "/prefix", true),
        (Need::Write, "/prefix", false),
        (Need::Write, "/one", true),
        (Need::WriteBelow, "/one", false),
        (Need::WriteBelow, "/all", false),
        (Need::WriteBelow, "/all/a", true),
        (Need::ChangeCluster, "", false),
        (Need::Nothing, "", true),
    ] {
        assert_eq!(rules.allows(&caller, need, key), expected, "{need:?} {key}");
    }
}

#[test]
fn a_guest_has_the_role_of_that_name() {
    let mut rules = rules(&[create_user(ROOT, &[]), Change::Enable]);
    assert!(rules.allows(&Principal::Anonymous, Need::WriteBelow, "/"));
    assert!(!rules.allows(&Principal::Anonymous, Need::ChangeCluster, ""));
    let revoke = update_role(GUEST, Permissions::default(), permissions(&[], &["/*"]));
    assert_eq!(rules.apply(&revoke), Ok(false));
    assert!(!rules.allows(&Principal::Anonymous, Need::Write, "/a"));
    assert!(rules.allows(&Principal::Anonymous, Need::Read, "/a"));
    assert_eq!(
        rules.apply(&Change::RemoveRole(GUEST.to_owned())),
        Ok(false)
    );
    assert!(!rules.allows(&Principal::Anonymous, Need::Read, "/a"));
}

/// python-etcd asks for it, and 2.3 says yes.
#[test]
fn root_keeps_its_role_when_that_is_revoked() {
    let mut rules = rules(&[create_user(ROOT, &[])]);
    assert_eq!(rules.apply(&update_user(ROOT, &[], &[ROOT])), Ok(false));
    assert!(rules.users[ROOT].roles.contains(ROOT));
}

#[test]
fn rights_end_with_the_password() {
    let mut rules = rules(&[
        create_user(ROOT, &[]),
        create_user("u", &[ROOT]),
        Change::Enable,
    ]);
    let caller = user(&rules, "u");
    assert!(rules.allows(&caller, Need::ChangeCluster, ""));
    assert!(!rules.is_outdated(&caller));
    let change = Change::UpdateUser {
        name: "u".to_owned(),
        password: Some("other".to_owned()),
        grant: BTreeSet::new(),
        revoke: BTreeSet::new(),
    };
    assert_eq!(rules.apply(&change), Ok(false));
    assert!(!rules.allows(&caller, Need::Read, "/a") && rules.is_outdated(&caller));
    // A user of the same name is another user.
    let caller = user(&rules, "u");
    assert!(rules.allows(&caller, Need::Read, "/a"));
    rules
        .apply(&Change::RemoveUser("u".to_owned()))
        .expect("removed");
    rules.apply(&create_user("u", &[ROOT])).expect("created");
    assert!(!rules.allows(&caller, Need::Read, "/a"));
}

#[test]
fn a_refused_change_changes_nothing() {
    let mut rules = rules(&[
        create_user("u", &["r"]),
        create_role("r", &["/a"], &[]),
        create_user("v", &[]),
    ]);
    let named = |name: &str| name.to_owned();
    let none = Permissions::default;
    for (change, refusal) in [
        (Change::Enable, Refusal::NoRootUser),
        (Change::Disable, Refusal::AlreadyDisabled),
        (create_user("u", &[]), Refusal::UserExists(named("u"))),
        (
            create_user("", &[]),
            Refusal::Invalid("not a valid name: it must have 1 to 1024 bytes"),
        ),
        (update_user("w", &[], &[]), Refusal::UnknownUser(named("w"))),
        (
            update_user("u", &["x", "r"], &[]),
            Refusal::Granted(named("role r")),
        ),
        (
            update_user("v", &["x"], &["r"]),
            Refusal::NotGranted(named("role r")),
        ),
        (
            update_user("v", &[], &[]),
            Refusal::Unchanged(named("user v")),
        ),
        (
            Change::RemoveUser(named("w")),
            Refusal::UnknownUser(named("w")),
        ),
        (create_role("r", &[], &[]), Refusal::RoleExists(named("r"))),
        (create_role("s", &[""], &[]), Refusal::EmptyPattern),
        (
            update_role("r", permissions(&["/b", "/a"], &[]), none()),
            Refusal::Granted(named("permission /a")),
        ),
        (
            update_role("r", none(), permissions(&["/z"], &[])),
            Refusal::Unchanged(named("role r")),
        ),
        (update_role(ROOT, none(), none()), Refusal::RootRole),
        (
            Change::RemoveRole(named(ROOT)),
            Refusal::UnknownRole(named(ROOT)),
        ),
        (
            Change::RemoveRole(named("s")),
            Refusal::UnknownRole(named("s")),
        ),
    ] {
        let before = rules.clone();
        assert_eq!(rules.apply(&change), Err(refusal), "{change:?}");
        assert_eq!(rules, before, "{change:?}");
    }
}

#[test]
fn root_stays_root() {
    let mut rules = rules(&[create_user(ROOT, &[]), Change::Enable]);
    assert_eq!(rules.apply(&Change::Enable), Err(Refusal::AlreadyEnabled));
    assert_eq!(
        rules.apply(&Change::RemoveUser(ROOT.to_owned())),
        Err(Refusal::RootUser)
    );
    assert_eq!(rules.apply(&update_user(ROOT, &[], &[ROOT])), Ok(false));
    assert!(rules.allows(&user(&rules, ROOT), Need::ChangeCluster, ""));
}

#[test]
fn a_role_with_the_host_variable_equals_one_with_the_name() {
    use ranges::{KeyRange, Permission::Read, Rights};

    let patterns = [
        "/${host}",
        "/${host}/*",
        "/${host}.d/${host}:*",
        "/w10*",
        "/w1.*",
        "/a",
        "*",
    ];
    let keys = [
        "\0",
        "/",
        "/${host}",
        "/${host}/",
        "/a",
        "/w1",
        "/w1\0",
        "/w1.",
        "/w1.d/w1:",
        "/w1.d/w1;",
        "/w1.d/w2:",
        "/w1/",
        "/w1/a",
        "/w10",
        "/w10/a",
        "/w11",
    ];
    for subset in 0..1 << patterns.len() {
        let chosen = (patterns.iter().enumerate()).filter(|(bit, _)| subset >> bit & 1 == 1);
        let [named, plain] = ["${host}", "w1"].map(|name| Permissions {
            read: chosen
                .clone()
                .map(|(_, one)| one.replace("${host}", name))
                .collect(),
            ..Permissions::default()
        });
        let [templates, expanded] = [&named, &plain].map(|paths| {
            let ranges = paths
                .patterns()
                .map(|one| (KeyRange::of_pattern(one), Read));
            ranges.collect::<std::collections::BTreeMap<_, _>>()
        });
        let actual = Rights::Host("w1", &templates);
        let expected = Rights::Ranges(expanded.keys().map(|range| (range, Read)).collect());
        for key in keys {
            assert_eq!(
                named.permits(Need::Read, key, Some("w1")),
                plain.permits(Need::Read, key, None),
                "{named:?} {key}"
            );
            for end in keys.into_iter().chain([""]) {
                let (key, end) = (key.into(), end.into());
                let range = KeyRange { key, end };
                assert_eq!(
                    actual.permits(Read, &range),
                    expected.permits(Read, &range),
                    "{named:?} {range:?}"
                );
            }
        }
    }
}

#[test]
fn a_name_may_have_any_character() {
    for change in [create_user("a/b", &[]), create_user("a", &["team:ro"])] {
        let mut rules = Rules::default();
        assert_eq!(rules.apply(&change), Ok(true));
    }
}
