//! A predicted harm refuses the changes of the services that it affects, and no other plan.

use super::tests::{Fleet, SHOP};
use crate::Check;

const PAGE: &str = "services/shop/files/srv/second.j2";
const VARS: &str = "group_vars/web.yml";
const EDGE_FILE: &str = "services/edge/files/srv/other";
const DROP_IN: &str = "services/shop/files/etc/systemd/system/shop.service.d/a.conf";
const ENVIRONMENT: &str = "services/shop/files/etc/shop.env.j2";
const SETTINGS: &str = "restart: shop\nport: 80\nsecrets: [password]\n";
const READS_FILE: &str = "[Service]\nEnvironmentFile=/etc/shop.env\n";

/// The check, the files of the service shop that fail it, and a line of its settings.
type Case = (Check, &'static [(&'static str, &'static str)], &'static str);

const CASES: &[Case] = &[
    (
        Check::DoubtfulNumber,
        &[(VARS, "tag: 1.10"), (PAGE, "{{ tag }}")],
        "",
    ),
    (
        Check::DoubtfulNumber,
        &[
            ("services/shop/defaults.yml", "umask: 027"),
            (PAGE, "{{ umask }}"),
        ],
        "",
    ),
    (
        Check::AlteredValue,
        &[(VARS, "ports: [22:22]"), (PAGE, "{{ ports[0] }}")],
        "",
    ),
    (
        Check::AlteredValue,
        &[(VARS, "color: #fff"), (PAGE, "{{ color }}")],
        "",
    ),
    (
        Check::AlteredValue,
        &[(VARS, "ports: 22:22\nline: '-p {{ ports }}'")],
        "prepare: run {{ line }}",
    ),
    (
        Check::RepeatedName,
        &[(VARS, "keys: [a]\nkeys: [b]"), (PAGE, "{{ keys[0] }}")],
        "",
    ),
    (
        Check::RepeatedName,
        &[(VARS, "ids: {a: 1, a: 2}"), (PAGE, "{{ ids.a }}")],
        "",
    ),
    (
        Check::LoopVariable,
        &[(PAGE, "{{ item | default('') }}")],
        "",
    ),
    (
        Check::EncryptedText,
        &[(
            PAGE,
            "key: ENC[AES256_GCM,data:Tr7o,iv:1=,tag:k=,type:str]\n",
        )],
        "",
    ),
    (
        Check::FoldedCommand,
        &[],
        "prepare: >\n  rm -r /opt/old\n  ls /srv\n",
    ),
    (
        Check::CarriageReturn,
        &[("services/shop/files/etc/shop.conf", "a\r\n")],
        "",
    ),
    (
        Check::ByteOrderMark,
        &[("services/shop/files/etc/shop.conf", "\u{feff}a\n")],
        "",
    ),
    (
        Check::DoubtfulEnvironmentLine,
        &[(DROP_IN, READS_FILE), (ENVIRONMENT, "PORT=80 # public\n")],
        "",
    ),
    (
        Check::SecretArgument,
        &[
            (
                DROP_IN,
                "[Service]\nEnvironmentFile=/etc/shop.env\nExecStop=/bin/stop ${KEY}\n",
            ),
            (ENVIRONMENT, "KEY={{ password | quote }}\n"),
        ],
        "",
    ),
];

fn make_faulty((_, files, setting): &Case) -> Fleet {
    let mut fleet = Fleet::new();
    for (path, text) in *files {
        fleet.write(path, text);
    }
    fleet.write(SHOP, &format!("{SETTINGS}{setting}"));
    fleet
}

/// Returns a fleet whose hosts already have the mistake, and whose site does not allow it.
fn make_applied(case: &Case) -> Fleet {
    let mut fleet = make_faulty(case);
    fleet.edit_site("groups:", &format!("allow: [{}]\ngroups:", case.0.name()));
    let (plan, wanted) = fleet.try_plan().expect("`allow` overrides the check");
    assert_eq!(plan.warnings, []);

    fleet.stored.keys = wanted.keys.into_iter().collect();
    fleet.edit_site("", "");
    fleet
}

fn assert_refused(fleet: &Fleet, check: Check) {
    let error = fleet.find_error();
    assert!(error.ends_with(&format!("[{}]", check.name())), "{error}");
}

#[test]
fn a_new_harm_is_refused() {
    for case in CASES {
        assert_refused(&make_faulty(case), case.0);
    }
}

#[test]
fn an_applied_harm_refuses_only_a_change_of_its_service() {
    for case in CASES {
        let mut fleet = make_applied(case);
        assert_eq!(fleet.plan().changes, []);

        fleet.write(EDGE_FILE, "new");
        assert_eq!(fleet.plan().changes[0].service, "edge");

        fleet.edit_site("[w1, w2]", "[w1]");
        assert_eq!(fleet.plan().list_changes_on("w2").len(), 1);

        fleet.edit_site("[w1, w2]", "[w1, w2, w3]");
        fleet.write("services/edge/service.yaml", "reload: nginx\nport: 81\n");
        assert_refused(&fleet, case.0);

        fleet.edit_site("", "");
        fleet.write("services/shop/files/srv/other", "new");
        assert_refused(&fleet, case.0);
    }
}

#[test]
fn a_harm_does_not_block_a_rebuild() {
    let mut fleet = make_faulty(&CASES[0]);
    fleet.status.has_held_services = true;
    assert_eq!(fleet.plan().warnings[0].check, Some(Check::DoubtfulNumber));
}

#[test]
fn a_harmless_form_gets_a_warning() {
    for (check, path, text) in [
        (Check::RepeatedName, VARS, "version: [a]\nversion: [a]"),
        (Check::RepeatedName, VARS, "unused: [a]\nunused: [b]"),
        (Check::DoubtfulNull, VARS, "version: # turned off"),
        (Check::CarriageReturn, DROP_IN, "[Service]\r\nNice=1\r\n"),
        (Check::ByteOrderMark, PAGE, "\u{feff}{{ version }}"),
    ] {
        let mut fleet = Fleet::new();
        fleet.write(path, text);
        fleet.write("services/shop/files/srv/other", "new");
        let plan = fleet.plan();
        assert!(
            plan.warnings.iter().any(|found| found.check == Some(check)),
            "{text}"
        );
    }
}
