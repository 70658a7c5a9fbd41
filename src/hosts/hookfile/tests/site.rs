//! Tests of parsing and comparing the hooks of a site.

use std::path::{Path, PathBuf};

use oxetcd_base::api::Api;

use crate::schema::file::{Hook, KeySource, parse};
use crate::schema::key_hook::parse_key_hook;
use crate::schema::site::is_announcer_path;
use crate::steps::predict_steps;

const SHOP: &str = r#"
key: /sites/p/services/shop
site: {name: p, unit: shop.service, port: 8000}
targets:
  - {for: [h2, "@web"]}
  - {for: [h5], prepare: fetch 2}
files:
  - {dest: /srv/page, inline: text, default-mode: "0644"}
prepare: fetch 1
check: lint
command: systemctl restart shop.service
verify: probe /a
"#;

fn parse_for(text: &str, target: &str) -> Option<Hook> {
    let source = KeySource {
        api: Api::V2,
        key: String::from("/sites/p/hooks/shop"),
        text: text.to_owned(),
        target: Some(target.to_owned()),
    };
    source.parse().ok()
}

/// Returns whether h2 runs `prepare`, the check and the command.
fn predict(old: &Hook, text: &str, paths: &[&str]) -> [bool; 3] {
    let new = parse_for(text, "h2").expect("a hook");
    let steps = predict_steps(
        Some(old),
        &new,
        &Vec::from_iter(paths.iter().map(PathBuf::from)),
    );
    [steps.prepare, steps.check, steps.command]
}

#[test]
fn each_target_gets_its_own_settings() {
    for (target, command) in [("h2", "fetch 1"), ("@web", "fetch 1"), ("h5", "fetch 2")] {
        let hook = parse_for(SHOP, target).expect("a hook");
        assert_eq!(hook.find_default_mode(Path::new("/srv/page")), Some(0o644));
        assert_eq!(hook.prepare.expect("a command"), ["/bin/sh", "-c", command]);
    }
    assert!(parse_for(SHOP, "h9").is_none());
}

#[test]
fn the_settings_are_valid_only_in_their_own_site() {
    assert!(parse(SHOP).is_err());
    for key in ["/hooks/shop", "/sites/staging/hooks/shop"] {
        assert!(
            parse_key_hook(Api::V2, key, SHOP.as_bytes()).is_err(),
            "{key}"
        );
    }
}

#[test]
fn an_edit_runs_only_the_steps_that_it_needs() {
    let old = parse_for(SHOP, "h2").expect("a hook");
    for (before, after, expected) in [
        ("[h5]", "[h5, h6]", [false, false, false]),
        ("fetch 2", "fetch 3", [false, false, false]),
        ("probe /a", "probe /b", [false, true, false]),
        ("0644", "0755", [false, true, true]),
        ("fetch 1", "fetch 3", [true, true, true]),
    ] {
        assert_eq!(
            predict(&old, &SHOP.replace(before, after), &[]),
            expected,
            "{after}"
        );
    }

    assert_eq!(predict(&old, SHOP, &["/srv/page"]), [false, true, true]);
}

#[test]
fn adopting_a_hand_written_hook_runs_only_the_checks() {
    let text = "key: /shop\nprepare: fetch 1\ncommand: service shop restart\nfiles: [{dest: /srv/page, inline: text}]";
    let old = parse(text).expect("a hook");
    assert_eq!(predict(&old, SHOP, &[]), [false, true, false]);
}

#[test]
fn only_a_generated_header_of_primary_belongs_to_the_announcer() {
    for (path, expected) in [
        ("/etc/etcd/primary.production.db.Authorization", true),
        ("/etc/etcd/primary.production.db.X.Token", true),
        ("/etc/etcd/primary.conf", false),
        ("/etc/etcd/primary.db.conf", false),
        ("/etc/etcd/primary.10.0.0.5.conf", false),
    ] {
        assert_eq!(is_announcer_path(Path::new(path)), expected, "{path}");
    }
}
