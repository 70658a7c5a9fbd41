//! What is said once: status numbers, the paths of the peer port, the rules about who may join, and how tests start programs.

use crate::report;
use crate::source::{code, is_test, names, sources};

/// Where status numbers are named: the responses of both ports, those of the v3 gateway, and the discovery service.
const STATUS_FILES: &[&str] = &[
    "src/cluster/server/http/reply/",
    "src/cluster/server/http/v3/statuses.rs",
    "src/cluster/server/discovery/reply.rs",
];

/// The one file that matches paths of the peer port.
const PEER_PATHS: &str = "src/cluster/lifecycle/membership/api.rs";

/// Clients of the API, which know it from outside and share no code with the server.
const CLIENTS: &[&str] = &["src/common/client/", "src/cli/ctl/"];

/// The rooms in which rules about members live.
const MEMBER_RULES: &str = "src/common/base/cluster/";

#[test]
fn status_numbers_are_named_in_one_module_per_server() {
    let mut complaints = Vec::new();
    for source in sources("src") {
        let may_name = STATUS_FILES
            .iter()
            .any(|place| source.path.starts_with(place));
        if is_test(&source.path) || may_name {
            continue;
        }
        for (number, line) in code(&source.text) {
            for (at, _) in line.match_indices("StatusCode::") {
                let name = &line[at + "StatusCode::".len()..];
                if name.starts_with(|c: char| c.is_ascii_uppercase()) {
                    complaints.push(format!(
                        "{}:{number}: a status number is named outside of {}: {}",
                        source.path,
                        STATUS_FILES.join(" and "),
                        line.trim()
                    ));
                }
            }
        }
    }
    report(&complaints);
}

#[test]
fn paths_of_the_peer_port_are_matched_in_one_place() {
    let mut complaints = Vec::new();
    for source in sources("src") {
        let is_client = CLIENTS.iter().any(|room| source.path.starts_with(room));
        if is_test(&source.path) || is_client || source.path == PEER_PATHS {
            continue;
        }
        let text = without_tests(&source.text);
        for (number, line) in text {
            let quoted = line.contains("\"/oxetcd/") || line.contains("\"/v2/admin");
            if quoted {
                complaints.push(format!(
                    "{}:{number}: a path of the peer port outside of {PEER_PATHS}: {}",
                    source.path,
                    line.trim()
                ));
            }
        }
    }
    report(&complaints);
}

#[test]
fn rules_about_members_are_written_once() {
    // What a refusal is made of is decided in `cluster/` alone; others pass it on or show it.
    let deciding = [
        "Refusal::NameTaken",
        "Refusal::AddressTaken",
        "Refusal::Full",
    ];
    let mut complaints = Vec::new();
    let mut found = 0;
    for source in sources("src") {
        if is_test(&source.path) {
            continue;
        }
        for (number, line) in code(&source.text) {
            let makes = deciding
                .iter()
                .any(|name| names(&line, name) && line.contains("Err("));
            if makes && source.path.starts_with(MEMBER_RULES) {
                found += 1;
            } else if makes {
                complaints.push(format!(
                    "{}:{number}: a rule about members outside of {MEMBER_RULES}: {}",
                    source.path,
                    line.trim()
                ));
            }
        }
    }
    assert!(found > 0, "the rules were not found");
    report(&complaints);
}

#[test]
fn tests_start_programs_without_the_settings_of_the_caller() {
    let mut complaints = Vec::new();
    for source in sources("tests") {
        for (number, line) in code(&source.text) {
            if names(&line, "Command::new") {
                complaints.push(format!(
                    "{}:{number}: use oxetcd_testing::process::isolated, so that the child inherits no ETCD_* variable",
                    source.path
                ));
            }
        }
    }
    report(&complaints);
}

/// The lines with what they quote, up to the unit tests.
fn without_tests(text: &str) -> Vec<(usize, String)> {
    let lines = text
        .lines()
        .take_while(|line| line.trim() != "#[cfg(test)]");
    lines
        .enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .map(|(at, line)| (at + 1, line.to_owned()))
        .collect()
}

#[test]
fn result_of_string_stays_at_the_edge() {
    // What a program prints as it ends may be a sentence; below, an error has a type.
    const EDGE: &[&str] = &[
        "src/bin/",
        "src/cli/ctl/",
        "src/hosts/agent/drain.rs",
        "src/hosts/agent/announce/announcer.rs",
        "src/cluster/lifecycle/upstream/data_dir/",
        "src/cli/cloudinit/command.rs",
    ];
    let mut complaints = Vec::new();
    for source in sources("src") {
        let edge = EDGE.iter().any(|edge| source.path.starts_with(edge));
        if edge || is_test(&source.path) {
            continue;
        }
        for (number, line) in code(&source.text) {
            if line.contains("Result<") && line.contains(", String>") {
                complaints.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    report(&complaints);
}
