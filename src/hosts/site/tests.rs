//! Tests of the compiler, as edits of the example site.

use std::path::Path;

use serde_json::{Value, json};

use oxetcd_base::api::Api;
use oxetcd_hookfile::schema::key_hook::parse_key_hook;
use oxetcd_template::site::{SiteVars, VarValue};

use oxetcd_fleet::migrate::read_cause;
use oxetcd_fleet::report::{CauseKind, FailureCause, HealthResult, TurnStep};

use super::{Compiled, HostFailure, SourceFile, Sources, compile, load};

const SHOP: &str = "services/shop/service.yaml";
const EDGE: &str = "services/edge/service.yaml";
const PAGE: &str = "services/shop/files/srv/shop/index.html.j2";
const UPSTREAM: &str = "services/edge/files/etc/nginx/conf.d/shop.conf.j2";

/// The first three lines of a site file.
const HEAD: &str = "name: production\nmembers: {h1: 10.0.0.1}\ngroups:\n";

/// A second site file, with which the first need not list the example's services.
const SPARE: (&str, &str) = (
    "spare.yaml",
    "name: spare\nmembers: {h1: 10.0.0.1}\ngroups: {all: {services: [shop, edge]}}",
);

pub(super) fn edit_example(edits: &[(&str, &str)]) -> Sources {
    let path = Path::new(oxetcd_testing::REPOSITORY).join("cloud-config/shop/site.yaml");
    let mut sources = load(&path).expect("the example loads");
    for (file, text) in edits {
        let source = SourceFile {
            bytes: text.as_bytes().to_vec(),
            is_executable: false,
        };
        sources.files.insert((*file).to_owned(), source);
    }
    sources
}

fn compile_example(edits: &[(&str, &str)]) -> Compiled {
    compile(&edit_example(edits)).expect("the site is valid")
}

fn read_json(compiled: &Compiled, key: &str) -> Value {
    serde_json::from_slice(&compiled.keys[&format!("/sites/production/{key}")])
        .expect("the value is JSON")
}

fn assert_refused(file: &str, text: &str, line: usize, part: &str) {
    let errors = compile(&edit_example(&[(file, text)])).expect_err(text);
    let is_found = errors.iter().any(|error| {
        error.is_error() && error.file == file && error.line == line && error.message.contains(part)
    });
    assert!(is_found, "{text}: {errors:#?}");
}

#[test]
fn the_hooks_of_the_example_never_change() {
    let compiled = compile_example(&[]);
    assert!(compiled.warnings.is_empty(), "{:?}", compiled.warnings);

    // The frozen hooks have a command in place of `packages`.
    let mut sources = edit_example(&[]);
    for (service, package) in [("shop", "python3"), ("edge", "nginx")] {
        let path = format!("services/{service}/service.yaml");
        let file = sources.files.get_mut(&path).expect("a service");
        let prepare = format!(
            "prepare: apt-get update && apt-get install -y {package} -o DPkg::Lock::Timeout=120"
        );
        let text = String::from_utf8_lossy(&file.bytes);
        file.bytes = text
            .replace(&format!("packages: [{package}]"), &prepare)
            .into();
    }
    let compiled = compile(&sources).expect("the site is valid");

    for (name, frozen) in [
        (
            "shop",
            include_str!("../../../tests/data/site/shop.hook.json"),
        ),
        (
            "edge",
            include_str!("../../../tests/data/site/edge.hook.json"),
        ),
    ] {
        let key = format!("/sites/production/hooks/{name}");
        let mut frozen: Value = serde_json::from_str(frozen).expect("the file is JSON");
        // The last item is that of the announcer, whose template only stored hooks have.
        let files = frozen["files"].as_array_mut().expect("a list");
        let announcer = files.last_mut().and_then(Value::as_object_mut);
        announcer.expect("an item").retain(|name, _| name == "dest");
        assert_eq!(
            String::from_utf8_lossy(&compiled.keys[&key]),
            frozen.to_string()
        );
    }
}

#[test]
fn the_stored_form_of_variables_never_changes() {
    let compiled = compile_example(&[
        (SHOP, "restart: shop\nport: 8000\nsecrets: [password]"),
        (
            PAGE,
            "{{ title }} {{ kinds }} {{ password }} {{ group_names }}",
        ),
        (
            "services/shop/defaults.yml",
            "kinds: [null, yes, 8, 1.5, 2020-01-02, {z: a, 1: !unsafe '{{ b }}'}]",
        ),
        ("services/shop/vars.yml", "title: shop {{ version }}"),
        ("host_vars/h3.yml", "version: 1.4.0"),
    ]);

    let frozen = include_str!("../../../tests/data/site/shop.vars.json").trim_end();
    let stored = &compiled.keys["/sites/production/services/shop/vars"];
    assert_eq!(String::from_utf8_lossy(stored), frozen);

    let read = SiteVars::from_json(frozen.as_bytes()).expect("hosts can read the file");
    assert_eq!(read.to_json(), frozen);
}

#[test]
fn templates_get_the_order_of_the_site_file_and_the_banner_of_ansible() {
    let site =
        format!("{HEAD}  web: {{hosts: [h3, h2], services: [shop]}}\n  db: {{hosts: [h1, h3]}}");
    let compiled = compile_example(&[
        ("site.yaml", &site),
        SPARE,
        (
            "ansible.cfg",
            "[defaults]\nansible_managed = From {{{{ role_name }}}}",
        ),
        (PAGE, "{{ ansible_managed }} {{ hostvars | list }}"),
    ]);

    let vars = read_json(&compiled, "services/shop/vars");
    assert_eq!(vars["hosts"], json!(["h3", "h2", "h1"]));
    assert_eq!(
        vars["groups"],
        json!([
            ["all", ["h3", "h2", "h1"]],
            ["ungrouped", []],
            ["web", ["h3", "h2"]],
            ["db", ["h1", "h3"]]
        ])
    );
    assert_eq!(
        vars["defaults"],
        json!({"ansible_managed": {"template": "From {{ role_name }}"}, "role_name": {"text": "shop"}})
    );
}

#[test]
fn hosts_can_parse_each_kind_of_service() {
    for settings in [
        "",
        "healthy-for: 0\nprepare: \"echo \\u2028 \\x7f\"",
        "health: test -e /a\nhealth-timeout: 1500ms\noverwrite: true\nsecrets: [a]",
        "restart: a.timer\nhealth: !unsafe docker inspect -f '{{.State}}' a",
        "files: {/a: {directory: true, mode: '700', owner: 1}, /a/b: {link: c}, /d: {absent: yes}}",
    ] {
        let site = format!("{HEAD}  web: {{hosts: [h1], services: [plain]}}");
        let compiled = compile_example(&[
            ("site.yaml", &site),
            SPARE,
            ("services/plain/service.yaml", settings),
        ]);

        let key = "/sites/production/hooks/plain";
        parse_key_hook(Api::V2, key, &compiled.keys[key]).expect(settings);
    }
}

#[test]
fn edits_without_an_effect_change_no_key() {
    let saved = "\u{feff}# A comment.\r\nport: '8000'\r\nrestart: shop.service\r\nhealth: /index.html\r\n\
                 packages: python3\r\n";
    let compiled = compile_example(&[
        (SHOP, saved),
        ("services/shop/files/srv/shop/index.html.j2~", "old"),
        ("services/shop/README.md", "text"),
        (
            "group_vars/all.yml",
            "unused: 1 # Ansible reads group_vars/web/vault.yml",
        ),
        (
            "group_vars/web/vault.yml",
            "$ANSIBLE_VAULT;1.1;AES256\n6162\n",
        ),
    ]);

    assert_eq!(compiled.keys, compile_example(&[]).keys);
    assert_eq!(compiled.warnings.len(), 1);
}

#[test]
fn layers_and_groups_have_the_order_of_ansible() {
    let site = format!(
        "{HEAD}  z: {{children: [a], services: [shop], vars: {{version: v2}}}}\n  a: {{hosts: [h3, h2], role: production.web, vars: {{version: v3}}}}\n  \
         b: {{hosts: [h2], vars: {{version: v1}}}}\n"
    );
    let compiled = compile_example(&[
        ("site.yaml", &site),
        SPARE,
        (PAGE, "{{ version }} {{ groups.z }} {{ group_names }}"),
        ("group_vars/b", "version: v4"),
        ("group_vars/a/1.yml", "version: replaced"),
        ("group_vars/a/2.json", r#"{"version": "v5"}"#),
        ("host_vars/h2.yaml", "version: v6"),
    ]);
    let vars: SiteVars = serde_json::from_value(read_json(&compiled, "services/shop/vars"))
        .expect("the variables parse");

    let stack = vars.targets["h2"]
        .layers
        .iter()
        .map(|index| vars.layers[*index]["version"].clone());
    let expected = (1..=6).map(|rank| VarValue::Text(format!("v{rank}")));
    assert_eq!(Vec::from_iter(stack), Vec::from_iter(expected));
    assert!(
        vars.groups
            .contains(&("z".into(), vec!["h3".into(), "h2".into()]))
    );
    assert_eq!(vars.targets["@production.web"].group_names, ["a", "z"]);
    assert!(!compiled.assignments.targets.contains_key("h1"));
}

#[test]
fn a_target_has_only_the_settings_that_differ() {
    let compiled = compile_example(&[
        (
            SHOP,
            "prepare: fetch {{ version }}\nrestart: shop\nport: 8000",
        ),
        ("host_vars/h3.yml", "version: 1.4.0"),
    ]);

    let hook = read_json(&compiled, "hooks/shop");
    assert_eq!(hook["prepare"], "fetch 1.3.0");
    assert_eq!(
        hook["targets"],
        json!([{"for": ["h2"]}, {"for": ["h3"], "prepare": "fetch 1.4.0"}])
    );
}

#[test]
fn a_secret_must_be_listed_and_makes_its_file_private() {
    let mut edits = vec![
        (SHOP, "restart: shop\nport: 8000\nsecrets: [vault_password]"),
        (PAGE, "{{ password }}"),
        ("group_vars/all.yml", "password: '{{ vault_password }}'"),
    ];
    let hook = read_json(&compile_example(&edits), "hooks/shop");
    assert_eq!(hook["files"][0]["default-mode"], "0644");
    assert_eq!(hook["files"][1]["default-mode"], "0600");

    edits.push((UPSTREAM, "{{ password }}"));
    let errors = compile(&edit_example(&edits)).expect_err("edge does not list the secret");
    assert_eq!(errors[0].file, UPSTREAM);
}

#[test]
fn mistakes_in_groups_have_their_line() {
    for (group, part) in [
        ("web: {roles: [shop]}", "`services: [NAME]`"),
        ("web: {hosts: h2}", "expected a list"),
        ("web: {hosts: [h2 h3]}", "one host name"),
        ("web: {hosts: [h2], services: [shpo]}", "did you mean shop?"),
        ("web: {services: [shop]}", "no `hosts`"),
        ("web: {children: [web]}", "contains itself"),
        ("web: {children: [all]}", "contains itself"),
        ("web: {children: [db]}", "unknown group"),
        ("web: {role: production.apply}", "a role for hosts"),
        ("web: {role: production.host}", "a role for hosts"),
        ("web: {role: root}", "write production.web"),
        ("web: {role: production2.web}", "write production.web"),
        ("web: {vars: {version: 1.10}}", "in quotes"),
        ("all: {hosts: [h2]}", "takes only"),
    ] {
        assert_refused("site.yaml", &format!("{HEAD}  {group}\n"), 4, part);
    }
}

#[test]
fn mistakes_in_settings_have_their_line() {
    for (setting, part) in [
        ("helth: /", "did you mean health?"),
        ("restart: shop", "repeated"),
        ("reload: shop", "either"),
        ("port: 80000", "1 to 65535"),
        ("port: '{{ version }}'", "on h2"),
        ("port: {{ port }}", "quotes"),
        ("health: /", "needs `port`"),
        ("health: healthz\nport: 80", "ambiguous"),
        ("health: {{ path }}", "quotes"),
        ("health: {path: /}", "needs `port`"),
        ("health: {path: up}", "such as /health"),
        ("health: {timeout: 5}", "either `path` or `command`"),
        ("health: {path: /, command: a}", "either `path` or"),
        ("health: {command: a, headers: {A: b}}", "sends no"),
        ("health: {command: a, timeout: 1m}", "`health-timeout`"),
        ("health: {command: a, interval: 500ms}", "whole seconds"),
        ("health: {command: a, periodSeconds: 5}", "`interval: "),
        ("health: {path: /, headers: [a]}", "a mapping"),
        ("health: {path: /, headers: {A b: c}}", "header's name"),
        ("health: {path: /, headers: {A: b, a: c}}", "repeated"),
        ("health: {path: /, headers: {A: \"b\\nc\"}}", "one line"),
        ("check: ! grep bad /a", "quotes"),
        ("check: a {{ key }}\nsecrets: [key]", "the secret key"),
        ("files: {/srv/shop/index.html: {mode: 644}}", "in quotes"),
        (
            "files: {/srv/shop/index.html.j2: {owner: a}}",
            "did you mean",
        ),
        (
            "files: {/srv/shop/index.html/a: {directory: true}}",
            "is below",
        ),
    ] {
        assert_refused(SHOP, &format!("restart: shop\n{setting}\n"), 2, part);
    }
}

#[test]
fn mistakes_between_files_have_their_file() {
    assert_refused(EDGE, "restart: nginx", 1, "use `reload`");
    assert_refused(
        UPSTREAM,
        "\n{{ backends('shpo') }}",
        2,
        "did you mean shop?",
    );
    assert_refused(
        UPSTREAM,
        "{{ backends('edge') }}",
        1,
        "its own first instance",
    );
    assert_refused("services/shop/files/a", "{{ version }}", 1, "add .j2");
    assert_refused("host_vars/h9.yml", "a: 1", 1, "no site file");
    assert_refused("services/shop/vars.yaml", "", 1, "did you mean vars.yml?");
}

#[test]
fn staging_shares_variable_files_but_not_the_name() {
    let staging = format!("{HEAD}  test: {{hosts: [s1]}}");
    let mut sources = edit_example(&[("staging.yaml", &staging), ("host_vars/s1.yml", "a: 1")]);
    compile(&sources).expect("s1 is in another site file");

    sources.site_file = String::from("staging.yaml");
    let errors = compile(&sources).expect_err("the name is taken");
    assert!(errors[0].message.contains("choose another `name`"));
}

#[test]
fn a_complaint_about_a_line_after_a_loop_has_the_line_of_the_template() {
    let compiled = compile_example(&[]);
    for (directive, line) in [("proxy_pass", 11), ("server", 1)] {
        let output = format!(
            "invalid number of arguments in {directive:?} directive in /etc/nginx/conf.d/shop.conf:14"
        );
        let failure = HostFailure {
            host: "h4",
            cause: read_cause("check", "check: exit status 1"),
            reason: "check: exit status 1",
            output: &output,
            diffs: &[],
        };

        let found = compiled.locate_failure("edge", &failure);
        let places = Vec::from_iter(found.iter().map(|error| (error.file.as_str(), error.line)));
        assert_eq!(places, [(EDGE, 2), (UPSTREAM, line)]);
    }
}

#[test]
fn a_renamed_upstream_has_the_line_of_its_use() {
    let failure = HostFailure {
        host: "h4",
        cause: read_cause("check", "check: exit 1"),
        reason: "check: exit 1",
        output: "host not found in upstream \"shop\" in /etc/nginx/conf.d/shop.conf:10",
        diffs: &[],
    };

    let found = compile_example(&[]).locate_failure("edge", &failure);
    let places = Vec::from_iter(found.iter().map(|error| (error.file.as_str(), error.line)));
    assert_eq!(places, [(EDGE, 2), (UPSTREAM, 11)]);
}

#[test]
fn a_fault_of_the_disk_has_no_line() {
    let compiled = compile_example(&[]);
    for (error, count) in [
        ("Read-only file system (os error 30)", 0),
        ("No space left on device (os error 28)", 0),
        ("Not a directory (os error 20)", 1),
    ] {
        let reason = format!("file not written: cannot write /srv/shop/index.html: {error}");
        let failure = HostFailure {
            host: "h2",
            cause: read_cause("write", &reason),
            reason: &reason,
            output: "",
            diffs: &[],
        };
        assert_eq!(
            compiled.locate_failure("shop", &failure).len(),
            count,
            "{error}"
        );
    }
}

#[test]
fn a_failed_start_has_the_line_of_its_directive() {
    let file = "services/shop/files/etc/systemd/system/shop.service";
    let unit = "[Service]\nEnvironmentFile=-/etc/a\nEnvironmentFile=/etc/b\n#ExecStart=/a\nExecStart=/b\nUser=a\n";
    let compiled = compile_example(&[(file, unit)]);

    for (output, line) in [
        (
            "shop.service: Failed to load environment files: No such file or directory",
            3,
        ),
        ("shop.service: Failed with result 'exit-code'.", 5),
        ("Main process exited, code=exited, status=217/USER", 6),
    ] {
        let failure = HostFailure {
            host: "h2",
            cause: read_cause("command", "exit 1"),
            reason: "exit 1",
            output,
            diffs: &[],
        };
        let found = compiled.locate_failure("shop", &failure);
        let places = Vec::from_iter(found.iter().map(|error| (error.file.as_str(), error.line)));
        assert_eq!(places, [(SHOP, 2), (file, line)]);
    }
}

#[test]
fn of_several_units_only_the_failed_one_is_blamed() {
    let worker = "services/shop/files/etc/systemd/system/shop-worker.service";
    let compiled = compile_example(&[
        (SHOP, "restart: [shop, shop-worker, lighttpd]\nport: 8000\n"),
        (
            worker,
            "[Service]\nExecStart=/b\n[Install]\nWantedBy=multi-user.target\n",
        ),
    ]);

    for (unit, blamed) in [("shop-worker", &[SHOP, worker][..]), ("lighttpd", &[SHOP])] {
        let output = format!(
            "Job for {unit}.service failed because the control process exited with error code.\n\
             -- journal of shop --\nStarted shop.service."
        );
        let failure = HostFailure {
            host: "h2",
            cause: read_cause("command", "exit 1"),
            reason: "exit 1",
            output: &output,
            diffs: &[],
        };
        let found = compiled.locate_failure("shop", &failure);
        let files = Vec::from_iter(found.iter().map(|error| error.file.as_str()));
        assert_eq!(files, blamed);
    }
}

#[test]
fn a_refused_file_gets_the_command_that_shows_the_difference() {
    let failure = HostFailure {
        host: "h4",
        cause: read_cause(
            "check",
            "/etc/nginx/conf.d/shop.conf differs, and the site has not written it",
        ),
        reason: "/etc/nginx/conf.d/shop.conf differs, and the site has not written it",
        output: "",
        diffs: &[],
    };

    let found = compile_example(&[]).locate_failure("edge", &failure);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].file, UPSTREAM);
    assert!(found[0].message.ends_with("etcdctl site diff h4"));
}

#[test]
fn the_type_of_a_failure_decides_and_not_its_words() {
    let failure = HostFailure {
        host: "h4",
        cause: FailureCause::new(CauseKind::Timeout, TurnStep::Check),
        reason: "words of a later release",
        output: "",
        diffs: &[],
    };

    let found = compile_example(&[]).locate_failure("edge", &failure);
    let messages = Vec::from_iter(found.iter().map(|error| error.message.as_str()));
    assert_eq!(
        messages,
        ["`check` failed on h4; if it only needs longer, raise `timeout`"]
    );
}

#[test]
fn the_result_of_a_health_check_chooses_the_setting_and_the_advice() {
    use HealthResult::{ClosedPort, FailedCommand, InactiveUnit, Other, OtherAddress, Unavailable};
    use TurnStep::{Health, Hold};

    const WAIT: &str = "; if the service only needs longer to start, raise `health-timeout`";
    const LISTEN: &str = "; the service must listen at the host's address, so bind it to {{ host.address }} or to all addresses";

    let compiled = compile_example(&[(SHOP, "restart: shop\nport: 8000\nhealth: /up\n")]);
    for (step, result, setting, advice) in [
        (Health, ClosedPort, "port", WAIT),
        (Health, Unavailable, "health", WAIT),
        (Health, FailedCommand, "health", WAIT),
        (Health, OtherAddress, "port", LISTEN),
        (Health, InactiveUnit, "restart", ""),
        (Health, Other, "health", ""),
        (Hold, Unavailable, "health", ""),
    ] {
        let failure = HostFailure {
            host: "h2",
            cause: FailureCause {
                health: Some(result),
                ..FailureCause::new(CauseKind::Other, step)
            },
            reason: "verify: exit 1",
            output: "db:5432: connection refused\nthe replica is not active",
            diffs: &[],
        };
        let found = compiled.locate_failure("shop", &failure);
        assert_eq!(
            found[0].message,
            format!("`{setting}` failed on h2{advice}")
        );
    }
}

#[test]
fn a_stored_http_response_may_have_crlf() {
    let file = "services/edge/files/etc/haproxy/errors/403.http";
    for (text, warnings) in [("HTTP/1.0 403 Forbidden\r\n\r\n", 0), ("a = 1\r\n", 1)] {
        let compiled = compile_example(&[(file, text)]);
        assert_eq!(compiled.warnings.len(), warnings, "{text}");
    }
}
