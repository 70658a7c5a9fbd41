//! The dependencies between the crates, and the size of their interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::report;
use crate::source::{code, is_test, members, root, sources};

/// (The folder of some crates, the folder of those that they must not depend on, why.)
const INDEPENDENT: &[(&str, &str, &str)] = &[
    ("src/common/", "src/cluster/", "both halves use it"),
    ("src/common/", "src/hosts/", "both halves use it"),
    (
        "src/hosts/",
        "src/cluster/",
        "hosts know the API, not the server",
    ),
    ("src/cluster/", "src/hosts/", "the server runs no hook"),
    ("src/cluster/", "src/cli/", "nothing points back up"),
    (
        "src/cluster/store/",
        "src/common/client/",
        "the store is pure",
    ),
    (
        "src/cluster/replication/",
        "src/common/client/",
        "members replicate over their own links",
    ),
    (
        "src/cluster/store/",
        "src/common/rollout/",
        "the store keeps the records, and the leader decides",
    ),
    (
        "src/cluster/store/",
        "src/common/system/",
        "the store is pure",
    ),
    ("src/hosts/site/", "src/hosts/agent/", "a plan runs no hook"),
    (
        "src/cli/cloudinit/",
        "src/hosts/agent/",
        "a cloud-config configures the agent, and does not run it",
    ),
    (
        "src/hosts/site/",
        "src/common/client/",
        "the command line gives a plan its inputs",
    ),
    (
        "src/cli/",
        "src/cluster/server/",
        "a command line knows the API, not the server",
    ),
    (
        "src/cli/",
        "src/cluster/store/",
        "a command line knows the API, not the server",
    ),
    (
        "src/cli/",
        "src/cluster/replication/",
        "a command line knows the API, not the server",
    ),
    ("src/", "src/common/testing/", "only tests use it"),
];

#[test]
fn each_crate_depends_only_on_what_it_may() {
    let mut complaints = Vec::new();
    let mut found = 0;
    for member in members() {
        for dependency in list_dependencies(&member) {
            found += 1;
            for (from, to, why) in INDEPENDENT {
                if member.starts_with(from) && dependency.starts_with(to) {
                    complaints.push(format!("{member} depends on {dependency}: {why}"));
                }
            }
        }
    }
    assert!(found > 0, "the dependencies were not found");
    report(&complaints);
}

/// Returns the folders of the members that a member needs outside its tests.
fn list_dependencies(member: &str) -> Vec<String> {
    let manifest = fs::read_to_string(root().join(member).join("Cargo.toml")).expect("a manifest");
    let table = manifest
        .lines()
        .skip_while(|line| *line != "[dependencies]")
        .skip(1);
    let names = table
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.strip_prefix("oxetcd-")?.split('.').next());

    let members = members();
    let find = |name| {
        members
            .iter()
            .find(|folder| folder.ends_with(&format!("/{name}/")))
    };
    names
        .map(|name| find(name).expect("a member").clone())
        .collect()
}

/// The compiler finds dead code only among the items that a crate does not export.
#[test]
fn a_crate_exports_only_what_another_one_names() {
    let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let members = members();
    let mut note = |user: &str, text: &str| {
        for word in BTreeSet::from_iter(split_words(text)) {
            users
                .entry(word.to_owned())
                .or_default()
                .insert(user.to_owned());
        }
    };
    for source in sources("src").iter().chain(&sources("tests")) {
        let member = members
            .iter()
            .find(|member| source.path.starts_with(*member));
        let lines = source.text.lines();
        let without_comments =
            Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//")));
        note(
            member.map_or("the root package", String::as_str),
            &without_comments.join("\n"),
        );
    }

    let mut complaints = Vec::new();
    for member in &members {
        for source in sources(member)
            .iter()
            .filter(|source| !is_test(&source.path))
        {
            for (number, line) in code(&source.text) {
                if let Some(name) = find_exported_name(&line)
                    && users[name].iter().all(|user| user == member)
                {
                    complaints.push(format!(
                        "{}:{number}: no other crate names {name}; make it pub(crate)",
                        source.path
                    ));
                }
            }
        }
    }
    report(&complaints);
}

/// Returns the name of the function or constant that a line declares `pub`. A type may be exported only
/// because such an item has it.
fn find_exported_name(line: &str) -> Option<&str> {
    let declaration = line.trim_start().strip_prefix("pub ")?;
    let keywords = ["async", "const", "fn", "static"];
    let mut words = split_words(declaration).peekable();

    words.next_if(|word| keywords.contains(word))?;
    words.find(|word| !keywords.contains(word))
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '_';
    text.split(is_separator).filter(|word| !word.is_empty())
}

#[test]
fn exported_functions_and_constants_are_recognized() {
    assert_eq!(
        find_exported_name("    pub const fn new() -> Self {"),
        Some("new")
    );
    assert_eq!(
        find_exported_name("pub const LIMIT: usize = 1;"),
        Some("LIMIT")
    );
    assert_eq!(find_exported_name("pub(crate) fn hidden() {"), None);
    assert_eq!(find_exported_name("pub struct Store {"), None);
}
