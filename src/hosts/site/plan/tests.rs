//! Plans of a small site, from its sources to the effects on its hosts.

use oxetcd_fleet::history::WantedKeys;
use oxetcd_fleet::site::{SiteHost, SiteStatus, StoredSite};
use oxetcd_template::site::VarValue;

use super::{Action, Plan, PlanInput, plan};
use crate::{Diagnostic, SourceFile, Sources, SuppliedSecrets, compile};

const SITE: &str = "\
name: live
members: {m1: 10.0.0.1}
groups:
  web: {hosts: [w1, w2], services: [shop], vars: {version: v1, user: shop}}
  edge: {hosts: [w3], services: [edge]}
";

pub(super) const SHOP: &str = "services/shop/service.yaml";
pub(super) const PAGE: &str = "services/shop/files/srv/page.j2";

pub(super) struct Fleet {
    pub(super) sources: Sources,
    pub(super) stored: StoredSite,
    pub(super) status: SiteStatus,
    pub(super) secrets: SuppliedSecrets,
}

impl Fleet {
    /// Returns a fleet in which the site is in force.
    pub(super) fn new() -> Self {
        let mut fleet = Self {
            sources: Sources {
                site_file: "site.yaml".to_owned(),
                files: Default::default(),
                links: Default::default(),
            },
            stored: StoredSite {
                reads_secrets: true,
                ..StoredSite::default()
            },
            status: SiteStatus::default(),
            secrets: SuppliedSecrets::default(),
        };
        for name in ["w1", "w2", "w3"] {
            *fleet.host(name) = SiteHost {
                key: Some(format!("key of {name}")),
                has_opted_in: true,
                schema: 4,
                in_force: ["edge", "shop"].map(String::from).into(),
                ..SiteHost::default()
            };
        }

        fleet.write("site.yaml", SITE);
        fleet.write(SHOP, "restart: shop\nport: 80\nsecrets: [password]\n");
        fleet.write(PAGE, "shop {{ version }}\n");
        fleet.write(
            "services/shop/files/etc/login.j2",
            "{{ user }}:{{ password }}\n",
        );
        fleet.write(
            "services/edge/service.yaml",
            "reload: nginx\nport: 80\nallow: [unchecked-balancer]\n",
        );
        fleet.write(
            "services/edge/files/etc/list.j2",
            "{{ backends('shop') | length }}\n",
        );
        fleet.supply("hunter2");

        let (_, wanted) = fleet.try_plan().expect("a valid site");
        fleet.stored.keys = wanted.keys.into_iter().collect();
        fleet.secrets.values.clear();
        fleet
    }

    fn host(&mut self, name: &str) -> &mut SiteHost {
        self.status.hosts.entry(name.to_owned()).or_default()
    }

    pub(super) fn write(&mut self, path: &str, text: &str) {
        let file = SourceFile {
            bytes: text.into(),
            is_executable: false,
        };
        self.sources.files.insert(path.to_owned(), file);
    }

    pub(super) fn edit_site(&mut self, old: &str, new: &str) {
        self.write("site.yaml", &SITE.replace(old, new));
    }

    pub(super) fn deny_secrets(&mut self) {
        self.stored.reads_secrets = false;
        self.stored.keys.retain(|key, _| !key.contains("/secrets/"));
    }

    fn supply(&mut self, password: &str) {
        self.secrets
            .values
            .insert("password".to_owned(), VarValue::Text(password.to_owned()));
    }

    pub(super) fn try_plan(&self) -> Result<(Plan, WantedKeys), Vec<Diagnostic>> {
        plan(&PlanInput {
            compiled: &compile(&self.sources)?,
            stored: &self.stored,
            status: &self.status,
            secrets: &self.secrets,
            allowed_missing: &[],
        })
    }

    pub(super) fn plan(&self) -> Plan {
        self.try_plan().expect("a valid site").0
    }

    pub(super) fn find_error(&self) -> String {
        let findings = self.try_plan().expect_err("an invalid site");
        let error = findings.iter().find(|finding| finding.is_error());
        error.expect("an error").to_string()
    }

    /// Returns a line for each change, in which `?` follows whatever is unknown.
    fn summarize(&self) -> Vec<String> {
        let mark = |unknown: Option<&str>| if unknown.is_some() { "?" } else { "" };
        let mut lines = Vec::new();

        for change in self.plan().changes {
            let effect = change.effect;
            let mut line = format!("{}{}:", change.hosts.join(","), mark(effect.unknown));
            for file in effect.list_all_files() {
                line += &format!(" {}{}", file.path.display(), mark(file.unknown));
            }
            for command in effect.commands {
                line += &format!(" {}{}", command.kind.name(), mark(command.unknown));
            }
            lines.push(line);
        }
        lines
    }
}

#[test]
fn the_stored_form_of_assignments_never_changes() {
    let mut fleet = Fleet::new();
    fleet.host("m1").has_opted_in = true;
    fleet.host("m1").schema = 4;
    fleet.edit_site("[w1, w2]", "[w2, m1, w1], role: live.pool");

    let (_, wanted) = fleet.try_plan().expect("a valid site");
    fleet.stored.keys = wanted.keys.into_iter().collect();
    assert_eq!(
        String::from_utf8_lossy(&fleet.stored.keys["/sites/live/inventory/assignments"]),
        include_str!("../../../../tests/data/site/assignments.json").trim_end()
    );
}

#[test]
fn a_second_plan_keeps_the_secrets_and_the_binding_of_an_absent_host() {
    let mut fleet = Fleet::new();
    fleet.status.hosts.remove("w2");
    let (plan, wanted) = fleet.try_plan().expect("a valid site");

    assert!(plan.has_effects_of(&Plan::default()), "{plan:?}");
    assert_eq!(wanted.keys, Vec::from_iter(fleet.stored.keys));
}

#[test]
fn hosts_with_equal_changes_share_an_entry_unless_one_is_behind() {
    let mut fleet = Fleet::new();
    fleet.edit_site("v1", "v2");
    let plan = fleet.plan();

    assert_eq!(fleet.summarize(), ["w1,w2: /srv/page restart"]);
    assert_eq!(
        plan.changes[0].effect.files[0].diff.as_deref(),
        Some("-shop v1\n+shop v2\n")
    );
    assert_eq!(plan.follows, [("edge".to_owned(), vec!["w3".to_owned()])]);

    fleet.host("w2").in_force.clear();
    assert_eq!(
        fleet.summarize(),
        ["w1: /srv/page restart", "w2?: /srv/page restart"]
    );
}

#[test]
fn a_comment_changes_no_host_and_a_new_file_may_be_adopted() {
    let mut fleet = Fleet::new();
    fleet.write(PAGE, "{# The front page. #}shop {{ version }}\n");
    assert_eq!(fleet.plan().stored_only, ["shop"]);

    fleet.write("services/shop/files/etc/new", "text\n");
    assert_eq!(fleet.summarize(), ["w1,w2: /etc/new restart?"]);
}

#[test]
fn a_plan_never_contains_a_secret() {
    let mut fleet = Fleet::new();
    fleet.supply("hunter3");
    assert_eq!(fleet.summarize(), ["w1,w2: /etc/login restart"]);

    fleet.edit_site("user: shop", "user: admin");
    let text = format!("{:?}", fleet.plan());
    assert!(
        text.contains("+admin:<secret password>") && !text.contains("hunter"),
        "{text}"
    );
}

#[test]
fn an_unreadable_secret_obscures_only_a_file_whose_inputs_change() {
    let mut fleet = Fleet::new();
    fleet.deny_secrets();

    fleet.edit_site("v1", "v2");
    assert_eq!(fleet.summarize(), ["w1,w2: /srv/page restart"]);
    assert!(fleet.plan().missing_secrets.is_empty());

    fleet.edit_site("user: shop", "user: admin");
    assert_eq!(fleet.summarize(), ["w1,w2: /etc/login? restart?"]);
}

#[test]
fn a_new_key_under_a_known_name_needs_consent() {
    let mut fleet = Fleet::new();
    fleet.host("w2").key = Some("another key".to_owned());
    let plan = fleet.plan();

    assert_eq!(plan.rights.len(), 1);
    assert!(plan.rights[0].needs_consent);
    assert_eq!(plan.changes[0].hosts, ["w2"]);
    assert_eq!(plan.changes[0].effect.action, Action::Add);
}

#[test]
fn a_host_of_another_site_is_not_bound() {
    let mut fleet = Fleet::new();
    fleet.host("w4").key = Some("key of w4".to_owned());
    fleet.edit_site("w2", "w4");

    let error = fleet.find_error();
    assert!(
        error.starts_with("site.yaml:4: error: the host w4 has not joined"),
        "{error}"
    );
}

#[test]
fn an_undefined_variable_is_refused_at_its_line() {
    let mut fleet = Fleet::new();
    fleet.write(PAGE, "shop\n{{ verison }}\n");

    let error = fleet.find_error();
    assert!(error.starts_with(&format!("{PAGE}:2: error: ")), "{error}");
}

#[test]
fn two_services_cannot_swap_a_port() {
    let mut fleet = Fleet::new();
    fleet.write(
        "site.yaml",
        &SITE.replace("w1, w2", "w1, w3").replace("[w3]", "[w2]"),
    );

    let error = fleet.find_error();
    assert!(
        error.ends_with("move the services in two applies [blocked-change]"),
        "{error}"
    );
}

#[test]
fn an_undefined_variable_has_a_remedy_and_the_line_of_a_similar_one() {
    let mut fleet = Fleet::new();
    fleet.edit_site("version: v1, ", "");
    fleet.write("group_vars/web.yml", "timezone: UTC\nverison: v2\n");

    for template in [
        "{{ version }}",
        "{{ version | upper }}",
        "{{ version.major }}",
        "{% if version %}{% endif %}",
    ] {
        fleet.write(PAGE, template);
        let findings = fleet.try_plan().expect_err("an invalid site");
        let places = findings
            .iter()
            .map(|finding| (finding.file.as_str(), finding.line, finding.is_error()));
        assert_eq!(
            Vec::from_iter(places),
            [(PAGE, 1, true), ("group_vars/web.yml", 2, true)]
        );
        assert!(findings[0].message.contains("list it under `secrets`"));
    }
}

#[test]
fn an_edited_balancer_waits_for_a_backend_on_one_host() {
    let mut fleet = Fleet::new();
    fleet.edit_site("w1, w2", "w1");
    let (_, wanted) = fleet.try_plan().expect("a valid site");
    fleet.stored.keys = wanted.keys.into_iter().collect();

    fleet.write("services/edge/files/etc/extra", "new\n");
    assert!(fleet.plan().waits.is_empty());

    fleet.write(PAGE, "new {{ version }}\n");
    assert!(fleet.plan().waits[0].starts_with("edge waits for the restart of shop"));

    let with_new_host = SITE.replace("w1, w2", "w1").replace("[w3]", "[w2, w3]");
    fleet.write("site.yaml", &with_new_host);
    assert!(fleet.plan().waits[0].starts_with("edge might not wait for the restart of shop"));
}

#[test]
fn an_edited_port_waits_for_the_service_that_leaves_it() {
    let mut fleet = Fleet::new();
    fleet.edit_site("w1, w2", "w1, w2, w3");
    fleet.write("services/edge/service.yaml", "reload: nginx\nport: 81\n");
    let (_, wanted) = fleet.try_plan().expect("a valid site");
    fleet.stored.keys = wanted.keys.into_iter().collect();

    fleet.write("site.yaml", SITE);
    fleet.write("services/edge/service.yaml", "reload: nginx\nport: 80\n");
    assert_eq!(
        fleet.plan().waits,
        ["edge on w3 waits until shop has released port 80"]
    );

    // If both services stay, one of them must move to a free port.
    fleet.edit_site("w1, w2", "w1, w2, w3");
    fleet.write(SHOP, "restart: shop\nport: 81\nsecrets: [password]\n");
    let error = fleet.find_error();
    assert!(error.contains("edge needs port 80 on w3"), "{error}");

    fleet.write(SHOP, "restart: shop\nport: 82\nsecrets: [password]\n");
    fleet.try_plan().expect("the ports form no cycle");
}

#[test]
fn a_balancer_cannot_take_the_port_of_a_backend_that_leaves_the_site() {
    let mut fleet = Fleet::new();
    fleet.edit_site("w1, w2", "w1, w2, w3");
    fleet.write("services/edge/service.yaml", "reload: nginx\nport: 81\n");
    let (_, wanted) = fleet.try_plan().expect("a valid site");
    fleet.stored.keys = wanted.keys.into_iter().collect();

    fleet.edit_site("w1, w2", "");
    fleet.write("services/edge/files/etc/list.j2", "none\n");
    fleet.try_plan().expect("the balancer keeps its port");

    fleet.write("services/edge/service.yaml", "reload: nginx\nport: 80\n");
    for host in ["w3", "w1"] {
        fleet.write("site.yaml", &SITE.replace("w1, w2", "").replace("w3", host));
        let error = fleet.find_error();
        let expected = format!("edge needs port 80 on {host}, but shop cannot leave");
        assert!(error.contains(&expected), "{error}");
    }
}

#[test]
fn a_balancer_cannot_switch_to_a_service_that_needs_the_old_port() {
    let mut fleet = Fleet::new();
    fleet.edit_site(
        "web: {hosts: [w1, w2], services: [shop]",
        "old: {hosts: [], services: [shop]}\n  web: {hosts: [w1, w2], services: [store]",
    );
    fleet.write(
        "services/edge/files/etc/list.j2",
        "{{ backends('store') | length }}\n",
    );
    fleet.write("services/store/service.yaml", "restart: store\nport: 80\n");

    let error = fleet.find_error();
    assert!(
        error.ends_with("give store another port [blocked-change]"),
        "{error}"
    );

    fleet.write("services/store/service.yaml", "restart: store\nport: 81\n");
    let plan = fleet.try_plan().expect("the ports differ").0;

    // Both lists have the same expected length, but the real one may differ.
    assert_eq!(fleet.summarize()[0], "w3: reload?");
    assert!(plan.waits[0].starts_with("edge waits for the first instance of store"));
}

#[test]
fn a_host_that_is_too_old_is_named_with_its_services() {
    let mut fleet = Fleet::new();
    fleet.host("w1").schema = 3;

    let errors = fleet.try_plan().map(drop).expect_err("w1 is too old");
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert!(
        errors[0]
            .message
            .starts_with("shop needs a newer release on w1;"),
        "{errors:?}"
    );
}

#[test]
fn a_new_primary_check_restarts_nothing_and_orders_only_later_changes() {
    let mut fleet = Fleet::new();
    let settings = "restart: shop\nport: 80\nsecrets: [password]\nprimary: /primary\n";
    fleet.write(SHOP, settings);

    let (plan, wanted) = fleet.try_plan().expect("a valid site");
    let effect = &plan.changes[0].effect;
    assert_eq!(
        effect.announcers[0].details[1..],
        ["primary none -> /primary"]
    );
    assert!(!effect.has_restart() && plan.waits.is_empty());

    fleet.write(PAGE, "another page\n");
    let waits = fleet.plan().waits;
    assert!(
        waits[0].contains("apply `primary` alone first"),
        "{waits:?}"
    );

    fleet.stored.keys = wanted.keys.into_iter().collect();
    fleet.host("w2").primary_of.insert("shop".to_owned());
    assert_eq!(
        fleet.plan().waits,
        ["shop changes its primary last and alone, which is now w2"]
    );
}

#[test]
fn a_new_primary_check_with_a_secret_header_restarts_nothing() {
    let mut fleet = Fleet::new();
    let primary = "primary: {path: /primary, headers: {X-Token: '{{ password }}'}}";
    fleet.write(
        SHOP,
        &format!("restart: shop\nport: 80\nsecrets: [password]\n{primary}\n"),
    );

    let effect = fleet.plan().changes.remove(0).effect;
    assert!(effect.commands.is_empty(), "{:?}", effect.commands);
}

#[test]
fn a_removed_unit_is_stopped_and_an_edited_health_check_is_named() {
    let mut fleet = Fleet::new();
    let absent = "files: {/etc/systemd/system/old.service: {absent: true}}";
    fleet.write(
        SHOP,
        &format!("restart: shop\nport: 81\nhealth: /up\nsecrets: [password]\n{absent}\n"),
    );

    let effect = fleet.plan().changes.remove(0).effect;
    assert_eq!(
        effect.announcers[0].details[1..],
        ["port 80 -> 81", "health none -> /up"]
    );
    assert_eq!(effect.commands[0].kind.name(), "stop");
    assert_eq!(effect.commands[0].text, "old");
}

#[test]
fn a_written_default_timeout_is_stored_only_with_another_change() {
    let keeps_hook = |fleet: &Fleet| {
        let (_, wanted) = fleet.try_plan().expect("a valid site");
        let mut keys = wanted.keys.into_iter();
        let (key, hook) = keys
            .find(|(key, _)| key.ends_with("/hooks/shop"))
            .expect("a hook");
        fleet.stored.keys[&key] == hook
    };

    let mut fleet = Fleet::new();
    fleet.write(
        SHOP,
        "restart: shop\nport: 80\nsecrets: [password]\nhealth-timeout: 30\n",
    );
    assert!(keeps_hook(&fleet));

    fleet.edit_site("v1", "v2");
    assert!(!keeps_hook(&fleet));
}

#[test]
fn removing_a_hand_written_announcer_restarts_nothing() {
    let mut fleet = Fleet::new();
    let absent = "files: {/etc/etcd/announce.d/shop.conf: {absent: true}}";
    fleet.write(
        SHOP,
        &format!("restart: shop\nport: 80\nsecrets: [password]\n{absent}\n"),
    );

    let effect = fleet.plan().changes.remove(0).effect;
    assert_eq!(effect.announcers.len(), 1);
    assert_eq!(effect.commands, []);
}

#[test]
fn a_restart_that_no_balancer_follows_gets_a_note() {
    let has_note = |fleet: &Fleet| fleet.plan().notes.concat().contains("backends('shop')");
    let mut fleet = Fleet::new();
    fleet.edit_site("v1", "v2");
    assert!(!has_note(&fleet));

    fleet.write("services/edge/files/etc/list.j2", "w1 w2\n");
    assert!(has_note(&fleet));

    fleet.write("site.yaml", SITE);
    assert!(!has_note(&fleet));
}

#[test]
fn only_absent_promises_to_remove_an_adopted_file() {
    let find_details = |fleet: &Fleet| {
        let changes = fleet.plan().changes.into_iter();
        let mut files = changes.flat_map(|change| change.effect.files);
        let page = files.find(|file| file.path.ends_with("page"));
        page.expect("the page is removed").details
    };

    let mut fleet = Fleet::new();
    fleet.edit_site("w1, w2", "w1");
    assert_eq!(find_details(&fleet), ["unless it was adopted"]);

    fleet.write("site.yaml", SITE);
    fleet.sources.files.remove(PAGE);
    assert_eq!(find_details(&fleet), ["unless it was adopted"]);

    fleet.write(
        SHOP,
        "restart: shop\nport: 80\nsecrets: [password]\nfiles: {/srv/page: {absent: true}}\n",
    );
    assert!(find_details(&fleet).is_empty());
}

#[test]
fn a_unit_that_cannot_reload_is_planned_as_a_restart() {
    for settings in [
        "reload: shop",
        "restart: shop\nfiles: {/srv/page: {on-change: reload}}",
    ] {
        let mut fleet = Fleet::new();
        fleet.write(
            SHOP,
            &format!("port: 80\nsecrets: [password]\n{settings}\n"),
        );
        let (_, wanted) = fleet.try_plan().expect("a valid site");
        fleet.stored.keys = wanted.keys.into_iter().collect();

        fleet.host("w2").cannot_reload = ["shop.service".to_owned()].into();
        assert_eq!(fleet.plan().warnings, []);

        fleet.edit_site("v1", "v2");
        assert_eq!(
            fleet.summarize(),
            ["w1: /srv/page reload", "w2: /srv/page restart"]
        );

        let warnings = fleet.plan().warnings;
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].message.contains("shop cannot reload"));
        assert!(warnings[0].message.contains("w2"));
    }
}
