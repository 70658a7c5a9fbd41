//! Tests of a host on which a site's hook supersedes a hook of the same name.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use tempfile::TempDir;
use tokio::task::LocalSet;

use oxetcd_client::Client;
use oxetcd_hookfile::schema::stored;
use oxetcd_system::host::atomic_file;

use super::KeyHooks;

const SITE_KEY: &str = "/sites/live/hooks/shop";
const SITE_HOOKS: &str =
    include_str!("../../../../../../tests/data/hook-state/hooks-from.site.json");

const OLD_KEY: &str = "/hooks/shop";
const OLD_HOOKS: &str = r#"{"format": 1, "hooks": {"shop": {
    "api": "v2", "key": "/hooks/shop", "text": "{key: /shop, command: reload}", "cluster": "1"
}}}"#;

const BOTH: &str = "{prefixes: [/hooks], site: live}";

/// A host that has stored both hooks. Its fetchers never run.
struct Host {
    folder: TempDir,
    hooks: KeyHooks,
    fetchers: LocalSet,
}

fn write(path: &Path, text: &str) {
    atomic_file::write(path, text.as_bytes(), atomic_file::PRIVATE).expect("written");
}

impl Host {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path();
        std::fs::set_permissions(path, Permissions::from_mode(0o700)).expect("private");
        write(&path.join("hooks-from.json"), OLD_HOOKS);
        write(&path.join("hooks-from.site.json"), SITE_HOOKS);

        let client = Arc::new(Client::new(Vec::new()));
        let mut host = Self {
            hooks: KeyHooks::new(path, path, &client, |_, text| panic!("{text}")),
            folder,
            fetchers: LocalSet::new(),
        };
        host.opt_in(BOTH);
        host
    }

    fn opt_in(&mut self, text: &str) {
        let _context = self.fetchers.enter();
        write(&self.folder.path().join("hooks-from"), text);
        self.hooks.read_opt_in();
        assert_eq!(self.hooks.opt_in_error, None);
    }

    /// Lets the removed hooks end, and returns the keys of those that are to be retired.
    fn end_removed(&mut self) -> Vec<String> {
        let mut retired = Vec::new();
        let has_ended = self.hooks.forget_ended(
            |_, _| false,
            |_, hook, _| retired.push(hook.source.key.clone()),
        );
        assert!(has_ended);
        retired
    }
}

#[test]
fn the_stored_hook_of_a_site_keeps_its_target_and_wins() {
    let host = Host::new();
    let folder = host.folder.path();
    assert_eq!(host.hooks.find_label("shop").as_deref(), Some(SITE_KEY));

    let mut hooks = stored::read_key_hooks(folder, folder).expect("readable");
    let prepare = hooks.remove("shop").expect("a hook").prepare;
    assert_eq!(prepare.expect("a command"), ["/bin/sh", "-c", "fetch 2"]);

    let copy = folder.join("copy");
    stored::save(&copy, &host.hooks.site.saved).expect("saved");
    assert_eq!(
        std::fs::read_to_string(copy).expect("readable"),
        SITE_HOOKS.trim_end()
    );
}

#[test]
fn a_superseded_hook_leaves_without_retiring_the_service() {
    let mut host = Host::new();
    host.opt_in("site: live");
    assert!(host.end_removed().is_empty());
    assert!(host.hooks.is_in_site("shop"));

    host.opt_in("site: other");
    assert_eq!(host.end_removed(), [SITE_KEY]);
}

#[test]
fn a_superseded_hook_takes_the_service_back_once_the_hook_of_the_site_has_ended() {
    let mut host = Host::new();
    host.opt_in("prefixes: [/hooks]");
    assert!(
        !host
            .hooks
            .forget_ended(|_, is_of_site| is_of_site, |_, _, _| {})
    );
    assert!(host.hooks.list_departed().contains_key("shop"));

    assert!(host.end_removed().is_empty());
    assert_eq!(host.hooks.find_label("shop").as_deref(), Some(OLD_KEY));
}

#[test]
fn a_service_that_loses_both_hooks_is_retired_once() {
    let mut host = Host::new();
    host.opt_in("site: other");
    assert_eq!(host.end_removed(), [SITE_KEY]);
}

#[test]
fn a_hook_file_takes_the_service_back() {
    let mut host = Host::new();
    write(
        &host.folder.path().join("shop.yaml"),
        "{key: /shop, command: reload}",
    );
    host.opt_in("site: other");
    assert!(host.end_removed().is_empty());
}
