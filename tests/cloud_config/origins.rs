//! Which document removes which hooks, announcers and opt-ins, on a host that has several documents.

use std::fs;

use oxetcd_testing::process::isolated;

use crate::case::Host;
use crate::command_line::{case, stderr_of};
use crate::edits::{apply_in_part, read, write};

const KEPT: &str = "/etc/credstore/etcd.cloud-config";
const OPT_IN: &str = "/etc/etcd/hooks.d/hooks-from";
const ORIGINS: &str = "/var/lib/etcd-cloudinit/origins";

const OPTIONS: &str = "etcd: {name: alpha}";
const NOTE: &str = "#cloud-config\nwrite_files: [{path: /etc/note, content: x}]\n";

/// The items of `to_sections("first")`, as `list_items` names them.
const FIRST: [&str; 3] = ["announcer first", "hook first", "prefix first"];

fn to_document(sections: &str) -> String {
    format!("#cloud-config\ncoreos: {{{sections}}}\n")
}

fn to_hook(name: &str) -> String {
    format!("hooks: [{{name: {name}, key: /{name}, command: 'true'}}]")
}

/// Returns a hook, an announcer and a `hooks-from` that are all named after `name`.
fn to_sections(name: &str) -> String {
    let hook = to_hook(name);
    format!("{hook}, announce: [{{unit: {name}, value: v}}], hooks-from: [/hooks/{name}]")
}

/// Runs the program, which must succeed, and returns its messages.
fn run(host: &Host, arguments: &[&str]) -> String {
    let output = host.run(&case(""), &[], arguments);
    assert!(output.status.success(), "{output:?}");
    stderr_of(&output)
}

fn give(host: &Host, flag: &str, path: &str, text: &str) -> String {
    write(host, path, text);
    run(host, &[flag, &host.path(path).to_string_lossy()])
}

fn apply(host: &Host, path: &str, sections: &str) -> String {
    give(host, "--from-file", path, &to_document(sections))
}

fn join(host: &Host, sections: &str) -> String {
    let document = to_document(&format!("{OPTIONS}, {sections}"));
    give(host, "--join", "/tmp/joined", &document)
}

/// Applies `sections` as cloud-init's user-data, as the packaged unit does.
fn boot(host: &Host, sections: &str) -> String {
    let user_data = "/var/lib/cloud/instance/user-data.txt";
    write(host, user_data, &to_document(sections));
    run(
        host,
        &["--from-cloud-init", "--sections", "coreos", "--wait"],
    )
}

/// Lists what the host's files set up, in alphabetical order.
fn list_items(host: &Host) -> Vec<String> {
    let opt_in = fs::read_to_string(host.path(OPT_IN)).unwrap_or_default();
    let mut items = Vec::new();
    for name in ["first", "second", "third"] {
        let announcer =
            format!("/run/systemd/system/etcd-announce@{name}.service.d/20-cloudinit.conf");
        let hook = format!("/etc/etcd/hooks.d/{name}.yaml");
        for (kind, is_there) in [
            ("announcer", host.path(&announcer).exists()),
            ("hook", host.path(&hook).exists()),
            ("prefix", opt_in.contains(&format!("/hooks/{name}"))),
            ("site", opt_in.contains(&format!("site: \"{name}\""))),
        ] {
            if is_there {
                items.push(format!("{kind} {name}"));
            }
        }
    }
    items.sort();
    items
}

fn new_host() -> Host {
    Host::new(&case(""))
}

#[test]
fn a_document_by_hand_keeps_the_items_of_the_boot_and_says_so() {
    for set_up in [join, boot] {
        let host = new_host();
        set_up(&host, &to_sections("first"));

        let said = give(&host, "--from-file", "/tmp/note", NOTE);
        assert_eq!(list_items(&host), FIRST);
        for item in ["hook first", "announcer first", "hooks-from"] {
            assert!(said.contains(&format!("{item} is kept")), "{said}");
        }

        apply(
            &host,
            "/tmp/empty",
            "hooks: [], announce: [], hooks-from: []",
        );
        assert_eq!(list_items(&host), FIRST);
    }
}

#[test]
fn only_the_boot_removes_its_items_and_only_those() {
    for set_up in [join, boot] {
        let host = new_host();
        set_up(&host, &to_sections("first"));
        apply(&host, "/tmp/a", &to_hook("second"));

        let said = set_up(&host, "units: []");
        assert_eq!(list_items(&host), ["hook second"]);
        for item in ["hook first", "announcer first", "hooks-from"] {
            assert!(said.contains(&format!("{item} is removed")), "{said}");
        }
        assert!(said.contains("hook second is kept"), "{said}");
    }
}

#[test]
fn the_kept_document_is_the_boots_by_its_path_and_when_it_is_embedded() {
    let embed = |sections: &str| {
        let content = serde_json::json!(to_document(sections));
        format!(
            "#cloud-config\nwrite_files: [{{path: {KEPT}, permissions: '0600', content: {content}}}]\n"
        )
    };

    let host = new_host();
    join(&host, &to_sections("first"));
    apply(&host, KEPT, &format!("{OPTIONS}, {}", to_hook("second")));
    assert_eq!(list_items(&host), ["hook second"]);

    give(
        &host,
        "--from-file",
        "/tmp/user-data",
        &embed(&to_hook("third")),
    );
    assert_eq!(list_items(&host), ["hook third"]);
}

#[test]
fn a_change_that_the_next_boot_would_undo_is_refused() {
    for set_up in [join, boot] {
        let host = new_host();
        let own = format!(
            "{}, units: [{{name: a.service, content: first}}]",
            to_sections("first")
        );
        set_up(&host, &own);

        for (old, new) in [
            ("'true'", "'false'"),
            ("value: v", "value: w"),
            ("/hooks/first", "/hooks/second"),
            ("content: first", "content: second"),
        ] {
            let output = crate::command_line::run(&host, &to_document(&own.replace(old, new)), &[]);
            assert_eq!(output.status.code(), Some(1), "{new}: {output:?}");
            assert!(
                stderr_of(&output).contains("give it to --join"),
                "{output:?}"
            );
        }
        assert_eq!(list_items(&host), FIRST);
    }
}

#[test]
fn a_repeated_item_still_belongs_to_the_boot() {
    let host = new_host();
    join(&host, &to_hook("first"));
    apply(&host, "/tmp/a", &to_hook("first"));

    apply(&host, "/tmp/a", "hooks: []");
    assert_eq!(list_items(&host), ["hook first"]);
    join(&host, "hooks: []");
    assert_eq!(list_items(&host), [""; 0]);
}

#[test]
fn only_the_same_source_or_an_empty_list_removes_an_item_given_by_hand() {
    let host = new_host();
    apply(&host, "/tmp/a", &to_sections("first"));
    give(&host, "--from-file", "/tmp/b", NOTE);
    assert_eq!(list_items(&host), FIRST);

    let second = format!(
        "{}, announce: [{{unit: second, value: v}}]",
        to_hook("second")
    );
    apply(&host, "/tmp/b", &second);
    assert_eq!(
        list_items(&host),
        [
            "announcer first",
            "announcer second",
            "hook first",
            "hook second",
            "prefix first"
        ]
    );

    give(&host, "--from-file", "/tmp/../tmp/./a", NOTE);
    assert_eq!(list_items(&host), ["announcer second", "hook second"]);
    apply(&host, "/tmp/c", "hooks: [], announce: []");
    assert_eq!(list_items(&host), [""; 0]);
}

#[test]
fn documents_from_standard_input_are_different_sources() {
    let host = new_host();
    let pipe = |sections: &str| {
        write(&host, "/tmp/piped", &to_document(sections));
        let input = fs::File::open(host.path("/tmp/piped")).expect("a file");
        let mut program = isolated(env!("CARGO_BIN_EXE_etcd-cloudinit"));
        program
            .args(["--from-file", "-", "--root"])
            .arg(host.path("/"));
        let output = program.stdin(input).output().expect("the program runs");
        assert!(output.status.success(), "{output:?}");
    };

    pipe(&to_hook("first"));
    pipe(&to_hook("second"));
    assert_eq!(list_items(&host), ["hook first", "hook second"]);
    pipe("hooks: []");
    assert_eq!(list_items(&host), [""; 0]);
}

#[test]
fn a_second_document_does_not_displace_the_prefixes_of_the_first() {
    let host = new_host();
    apply(&host, "/tmp/a", "hooks-from: [/hooks/first]");

    let said = apply_in_part(&host, &to_document("hooks-from: [/hooks/second]"));
    assert!(said.contains("list that prefix too"), "{said}");
    assert_eq!(list_items(&host), ["prefix first"]);

    apply(&host, "/tmp/b", "hooks-from: [/hooks/first, /hooks/second]");
    assert_eq!(list_items(&host), ["prefix first", "prefix second"]);
}

#[test]
fn a_site_and_prefixes_have_their_own_origins() {
    let host = new_host();
    join(&host, "site: first");
    apply(&host, "/tmp/a", "hooks-from: [/hooks/second]");
    assert_eq!(list_items(&host), ["prefix second", "site first"]);

    join(&host, "site: first");
    assert_eq!(list_items(&host), ["prefix second", "site first"]);
    apply(&host, "/tmp/a", "units: []");
    assert_eq!(list_items(&host), ["site first"]);
}

#[test]
fn alternating_documents_change_nothing() {
    let host = new_host();
    let by_hand = format!(
        "{}, announce: [{{unit: first, value: v}}]",
        to_hook("first")
    );
    join(&host, &to_sections("second"));
    apply(&host, "/tmp/a", &by_hand);

    let settled = host.manifest();
    join(&host, &to_sections("second"));
    assert_eq!(host.manifest(), settled);
    apply(&host, "/tmp/a", &by_hand);
    assert_eq!(host.manifest(), settled);

    // A purge of the package removes the hooks in this record.
    let record = read(&host, "/var/lib/etcd-cloudinit/hooks");
    assert_eq!(record.lines().count(), 2, "{record}");
}

/// 0.7.0 writes the same files, but no origins.
#[test]
fn an_item_without_an_origin_is_the_boots_only_if_the_kept_document_names_it() {
    for set_up in [join, boot] {
        let upgraded = || {
            let host = new_host();
            set_up(&host, &to_sections("first"));
            apply(&host, "/tmp/a", &to_hook("second"));
            fs::remove_file(host.path(ORIGINS)).expect("a record");
            host
        };

        let host = upgraded();
        assert!(give(&host, "--from-file", "/tmp/b", NOTE).contains("hook second is kept"));
        apply(&host, "/tmp/b", "hooks: []");
        assert_eq!(list_items(&host), FIRST);

        let host = upgraded();
        set_up(&host, "units: []");
        assert_eq!(list_items(&host), ["hook second"]);
    }
}

/// The packages make this run when they are upgraded.
#[test]
fn an_empty_document_records_the_origins_before_the_kept_one_is_edited() {
    let host = new_host();
    join(&host, &to_sections("first"));
    fs::remove_file(host.path(ORIGINS)).expect("a record");

    run(&host, &["--from-file", "/dev/null"]);
    assert_eq!(list_items(&host), FIRST);
    apply(&host, KEPT, OPTIONS);
    assert_eq!(list_items(&host), [""; 0]);
}

#[test]
fn a_section_without_a_value_replaces_nothing() {
    let host = new_host();
    apply(
        &host,
        "/tmp/a",
        &format!("{}, site: first", to_hook("first")),
    );
    apply(&host, "/tmp/b", "hooks: , site: ");
    assert_eq!(list_items(&host), ["hook first", "site first"]);
}

#[test]
fn a_dropped_option_is_named_and_a_dry_run_records_nothing() {
    let host = new_host();
    write(&host, "/var/lib/etcd/lock", "");
    apply(&host, "/tmp/a", "etcd: {name: alpha, cors: '*'}");
    let said = apply(&host, "/tmp/a", OPTIONS);
    assert!(said.contains("the option cors is removed"), "{said}");

    write(&host, "/tmp/b", &to_document(&to_sections("first")));
    let before = host.manifest();
    run(
        &host,
        &[
            "--dry-run",
            "--from-file",
            &host.path("/tmp/b").to_string_lossy(),
        ],
    );
    assert_eq!(host.manifest(), before);
}
