//! Which code a folder must not name.

use crate::report;
use crate::source::{Source, code, is_test, names, sources};

/// What touches the world, or depends on it.
const IMPURE: &[&str] = &[
    "std::fs",
    "std::net",
    "std::thread",
    "std::env",
    "std::process",
    "std::io",
    "tokio",
    "hyper",
    "SystemTime",
    "Instant",
    "println!",
    "eprintln!",
];

/// The same for code that gets the time as a parameter, and whose order must be reproducible.
const IMPURE_IN_ROLLOUTS: &[&str] = &[
    "std::fs",
    "std::net",
    "std::thread",
    "std::env",
    "std::io",
    "tokio",
    "hyper",
    "SystemTime",
    "Instant::now",
    "HashMap",
];

const SERVER: &[&str] = &[
    "crate::store",
    "crate::consensus",
    "crate::wal",
    "crate::http",
    "crate::server",
];

/// (Folder or file, what its code must not name, why.)
const FORBIDDEN: &[(&str, &[&str], &str)] = &[
    (
        "src/store",
        &[
            "std::fs",
            "std::net",
            "std::thread",
            "std::env",
            "std::io",
            "tokio",
            "hyper",
            "SystemTime",
            "Instant",
            "rand::",
            "RandomState",
            "HashMap",
            "tracing::",
            "println!",
            "f64",
        ],
        "the store is pure: the same log gives the same bytes on every member",
    ),
    (
        "src/agent/announce/claim.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    (
        "src/agent/announce/health.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    (
        "src/agent/announce/output.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    (
        "src/agent/announce/settings.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    ("src/agent/reboot/window.rs", IMPURE, "the window is pure"),
    ("src/agent/reboot/plan.rs", IMPURE, "the plan is pure"),
    (
        "src/agent/rollout",
        IMPURE_IN_ROLLOUTS,
        "the decisions of a rollout are pure",
    ),
    ("src/agent", SERVER, "agents know the API, not the server"),
    (
        "src/agent",
        &["crate::ctl", "clap"],
        "the command line calls the agents",
    ),
    (
        "src/fleet",
        &[
            "crate::agent",
            "crate::ctl",
            "crate::client",
            "crate::store",
        ],
        "both members and agents use it",
    ),
    (
        "src/store",
        &["crate::agent", "fleet::report"],
        "the store has only replicated state",
    ),
    (
        "src/upstream",
        &["crate::agent", "crate::ctl"],
        "nothing points back up",
    ),
    (
        "src/review",
        &["std::fs", "std::env", "std::process", "println!", "stderr"],
        "the check of a pull request must not touch the host that runs it",
    ),
    ("src/site", SERVER, "the client compiles a site"),
    (
        "src/site",
        &["crate::ctl", "crate::client", "clap"],
        "the command line gives a plan its inputs",
    ),
    ("src/template", SERVER, "templates need no server"),
    ("src/watched", SERVER, "keys are read through the API"),
    ("src/upstream/data_dir", SERVER, "an export needs no server"),
    (
        "src",
        &["crate::hook"],
        "use crate::agent::hook, which the check for cycles follows",
    ),
    (
        "src/fleet/rollout",
        IMPURE_IN_ROLLOUTS,
        "the decisions of a rollout are pure",
    ),
    (
        "src/fleet/report",
        &["std::fs", "std::net", "tokio", "hyper", "crate::store"],
        "reports are soft state, which both the server and its clients know",
    ),
    (
        "src/fleet/services",
        IMPURE_IN_ROLLOUTS,
        "the view of the services is a pure function",
    ),
    ("src/access", IMPURE, "who may do what is plain data"),
    (
        "src/cluster",
        &[
            "std::fs",
            "std::net",
            "std::thread",
            "std::env",
            "tokio",
            "hyper",
            "SystemTime",
            "Instant",
        ],
        "who the members are is plain data",
    ),
    (
        "src/config",
        &[
            "std::net::Tcp",
            "std::thread",
            "tokio",
            "hyper",
            "crate::store",
            "crate::consensus",
            "crate::wal",
            "crate::http",
            "crate::transport",
            "crate::server",
            "crate::client",
        ],
        "the configuration is plain data",
    ),
    (
        "src/store",
        &[
            "crate::wal",
            "crate::consensus",
            "crate::transport",
            "crate::http",
            "crate::config",
            "crate::server",
            "crate::bootstrap",
            "crate::client",
        ],
        "nothing points back up",
    ),
    (
        "src/wal",
        &[
            "crate::consensus",
            "crate::transport",
            "crate::http",
            "crate::config",
            "crate::server",
            "crate::bootstrap",
            "crate::client",
            "tokio",
            "hyper",
        ],
        "nothing points back up, and the log blocks its own thread only",
    ),
    (
        "src/consensus",
        &[
            "crate::transport",
            "crate::http",
            "crate::server",
            "crate::bootstrap",
            "crate::client",
            "hyper",
        ],
        "the driver answers by channels, never by a call upward",
    ),
    (
        "src/transport",
        &[
            "crate::http",
            "crate::server",
            "crate::ctl",
            "crate::client",
        ],
        "nothing points back up",
    ),
    (
        "src/service",
        &[
            "hyper",
            "http::",
            "serde_json",
            "tonic",
            "prost",
            "crate::proto",
            "crate::grpc",
            "crate::http",
            "crate::server",
            "crate::transport",
            "crate::wal",
            "crate::client",
        ],
        "client operations know no protocol",
    ),
    (
        "src/upstream/etcd3",
        &["crate::", "std::fs"],
        "etcd's files are only read, by code that tests/fuzz includes",
    ),
    ("src/proto", IMPURE, "messages are plain data"),
    (
        "src/proto",
        &["crate::"],
        "messages are upstream's, and know nothing of this program",
    ),
    (
        "src/grpc",
        &[
            "hyper",
            "crate::http",
            "crate::server",
            "crate::transport",
            "crate::client",
            "crate::ctl",
        ],
        "a call knows no transport",
    ),
    (
        "src/http",
        &[
            "crate::server",
            "crate::discovery",
            "crate::ctl",
            "crate::client",
            "crate::wal",
        ],
        "nothing points back up",
    ),
    (
        "src/client",
        &[
            "crate::store",
            "crate::consensus",
            "crate::wal",
            "crate::http",
            "crate::server",
            "crate::transport",
            "crate::ctl",
        ],
        "the client knows the API, not the server",
    ),
    (
        "src/host",
        &[
            "crate::wal",
            "crate::store",
            "crate::transport",
            "crate::server",
        ],
        "every program uses the host, so it knows nothing of the server",
    ),
    ("src/ctl", SERVER, "etcdctl knows the API, not the server"),
    (
        "src/bootstrap",
        &[
            "crate::server",
            "crate::http",
            "crate::discovery",
            "crate::ctl",
        ],
        "nothing points back up",
    ),
    (
        "src/discovery",
        &[
            "crate::ctl",
            "crate::bootstrap",
            "crate::transport",
            "std::fs",
            "TcpListener",
        ],
        "the service stands on a member or on a cluster's API, and keeps nothing itself",
    ),
    (
        "src/cloud_config",
        &[
            "crate::store",
            "crate::consensus",
            "crate::wal",
            "crate::http",
            "crate::server",
            "crate::transport",
        ],
        "etcd-cloudinit sets a machine up; it does not serve",
    ),
    ("src/cloud_config/plan", IMPURE, "the plan is pure"),
    ("src/cloud_config/check", IMPURE, "checking is pure"),
    (
        "src/cloud_config/document",
        IMPURE,
        "reading a document is pure",
    ),
    (
        "src/bin",
        &["std::fs", "std::net", "hyper", "fn run_"],
        "parse, run, exit code, nothing else",
    ),
];

/// Where serde may derive: the edges, never the domain.
const SERDE_EDGES: &[&str] = &[
    "src/api.rs",
    "src/bootstrap/joint_restore/ballot.rs",
    "src/bootstrap/takeover/",
    "src/upstream/etcd3/log.rs",
    "src/upstream/etcd_data/",
    "src/http",
    "src/proto",
    "src/grpc/codec.rs",
    "src/membership",
    "src/fleet/report",
    "src/client",
    "src/agent/announce/withhold.rs",
    "src/agent/backups.rs",
    "src/agent/hook",
    "src/agent/reboot/pending.rs",
    "src/agent/rollout/",
    "src/agent/services.rs",
    "src/upstream/data_dir/",
    "src/fleet/rollout/",
    "src/fleet/history.rs",
    "src/fleet/renewal.rs",
    "src/fleet/hook_keys.rs",
    "src/fleet/hook_source.rs",
    "src/fleet/services/view.rs",
    "src/fleet/site.rs",
    "src/template/",
    "src/watched/tree/pages.rs",
    "src/yaml/read.rs",
    "src/ctl",
    "src/config",
];

/// What in `source` goes against a rule of what code may not name.
fn misnamed(source: &Source, words: &[&str], why: &str) -> Vec<String> {
    if is_test(&source.path) {
        return Vec::new();
    }
    let mut complaints = Vec::new();
    for (number, line) in code(&source.text) {
        for word in words.iter().filter(|word| names(&line, word)) {
            complaints.push(format!("{}:{number}: {word}: {why}", source.path));
        }
    }
    complaints
}

#[test]
fn each_layer_names_only_what_it_may() {
    let mut complaints = Vec::new();
    for (folder, words, why) in FORBIDDEN {
        for source in sources(folder) {
            complaints.extend(misnamed(&source, words, why));
        }
    }
    report(&complaints);
}

#[test]
fn a_site_is_pure_once_it_is_loaded() {
    let words = [IMPURE, ["HashMap", "HashSet"].as_slice()].concat();
    let complaints: Vec<String> = sources("src/site")
        .into_iter()
        .filter(|source| source.path != "src/site/load.rs")
        .flat_map(|source| misnamed(&source, &words, "equal sources give equal keys"))
        .collect();
    report(&complaints);
}

#[test]
fn only_consensus_names_the_raft_crate() {
    let words = ["raft::", "raft_proto", "eraftpb", "protobuf"];
    let outside = sources("src")
        .into_iter()
        .filter(|source| !source.path.starts_with("src/consensus"));
    let complaints: Vec<String> = outside
        .flat_map(|source| misnamed(&source, &words, "Raft is fenced behind consensus"))
        .collect();
    report(&complaints);
}

/// Files of `src/http` that report the member's state, or set up its threads. They serve no keys.
const STATUS_FILES: &[&str] = &[
    "mod.rs",
    "endpoint.rs",
    "admin/",
    "conn/",
    "ops/",
    "v2/about.rs",
    "v2/alarms.rs",
    "v2/members.rs",
    "v2/stats.rs",
];

#[test]
fn handlers_reach_consensus_only_through_the_service() {
    let mut complaints = Vec::new();
    for source in sources("src/http") {
        let file = source.path.trim_start_matches("src/http/");
        // The handle is passed through `mod.rs` to the service. Connections use tokio's `Handle`.
        let mut words = vec!["consensus::handle", "consensus::input"];
        if file != "mod.rs" && !file.starts_with("conn/") && file != "http1/socket.rs" {
            words.push("Handle");
        }
        if !STATUS_FILES.iter().any(|status| file.starts_with(status)) {
            words.extend(["consensus", "applied", "AppliedState"]);
        }
        complaints.extend(misnamed(
            &source,
            &words,
            "client operations go through service/",
        ));
    }
    report(&complaints);
}

#[test]
fn serde_stays_at_the_edges() {
    let inside = |source: &Source| !SERDE_EDGES.iter().any(|edge| source.path.starts_with(edge));
    let complaints: Vec<String> = sources("src")
        .into_iter()
        .filter(inside)
        .flat_map(|source| {
            misnamed(
                &source,
                &["Serialize", "Deserialize"],
                "a domain type is not a format",
            )
        })
        .collect();
    report(&complaints);
}

/// The check above can fail.
mod can_fail {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source {
            path: String::from(path),
            text: String::from(text),
        }
    }

    #[test]
    fn what_code_names_is_seen_and_what_it_says_is_not() {
        let words = ["std::fs", "Instant"];
        let found = |text: &str| misnamed(&source("src/store/x.rs", text), &words, "").len();
        assert_eq!(found("use std::fs;\nlet x = Instant::now();"), 2);
        assert_eq!(
            found("// std::fs\n/// Instant\nlet x = \"std::fs \\\" Instant\"; // Instant"),
            0
        );
        assert_eq!(found("struct Instantly; mod my_Instant;"), 0);
        assert_eq!(
            found("#[cfg(test)]\nmod tests {\n    use std::fs;\n}\nuse std::fs;"),
            1
        );
        assert_eq!(found("#[cfg(test)]\nmod tests;\nuse std::fs;"), 1);
        assert_eq!(
            misnamed(&source("src/store/tests.rs", "use std::fs;"), &words, "").len(),
            0
        );
    }
}
