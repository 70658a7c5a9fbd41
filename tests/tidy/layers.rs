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

/// (Folder or file, what its code must not name, why.) `crates.rs` has the rules between crates.
const FORBIDDEN: &[(&str, &[&str], &str)] = &[
    (
        "src/cluster/store",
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
        "src/cluster/store",
        &["oxetcd_fleet::report"],
        "the store has only replicated state",
    ),
    (
        "src/hosts/agent/announce/claim.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    (
        "src/hosts/agent/announce/health.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    (
        "src/hosts/agent/announce/output.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    (
        "src/hosts/hookfile/announce_settings.rs",
        IMPURE,
        "an announcer's decisions are pure",
    ),
    (
        "src/hosts/hookfile/reboot_window.rs",
        IMPURE,
        "the window is pure",
    ),
    ("src/hosts/agent/reboot/plan.rs", IMPURE, "the plan is pure"),
    (
        "src/common/rollout",
        IMPURE_IN_ROLLOUTS,
        "the decisions of a rollout are pure",
    ),
    (
        "src/common/fleet/rollout",
        IMPURE_IN_ROLLOUTS,
        "the records of a rollout are plain data",
    ),
    (
        "src/hosts",
        &["clap"],
        "the command line calls the agent and the compiler of sites",
    ),
    (
        "src/cli/ctl/change/review",
        &["std::fs", "std::env", "std::process", "println!", "stderr"],
        "the check of a pull request must not touch the host that runs it",
    ),
    (
        "src/cluster/lifecycle/upstream/data_dir",
        &["oxetcd_store", "oxetcd_replication"],
        "an export needs no server",
    ),
    (
        "src/common/fleet/report",
        &["std::fs", "std::net", "tokio", "hyper"],
        "reports are soft state, which both the server and its clients know",
    ),
    (
        "src/common/fleet/services",
        IMPURE_IN_ROLLOUTS,
        "the view of the services is a pure function",
    ),
    (
        "src/common/base/access",
        IMPURE,
        "who may do what is plain data",
    ),
    (
        "src/common/base/cluster",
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
        "src/common/system/config",
        &["std::net::Tcp", "std::thread", "tokio", "hyper"],
        "the configuration is plain data",
    ),
    (
        "src/cluster/replication/wal",
        &[
            "crate::consensus",
            "crate::transport",
            "oxetcd_system::config",
            "tokio",
            "hyper",
        ],
        "the log knows neither its callers nor the configuration, and blocks its own thread only",
    ),
    (
        "src/cluster/replication/consensus",
        &["crate::transport", "hyper"],
        "the driver answers by channels, never by a call upward",
    ),
    (
        "src/cluster/server/service",
        &[
            "hyper",
            "http::",
            "serde_json",
            "tonic",
            "prost",
            "crate::grpc",
            "crate::http",
            "crate::server",
            "oxetcd_base::proto",
            "oxetcd_replication::transport",
            "oxetcd_replication::wal",
            "oxetcd_client",
        ],
        "client operations know no protocol",
    ),
    (
        "src/cluster/lifecycle/upstream/etcd3",
        &["std::fs"],
        "etcd's files are only read, from any reader",
    ),
    ("src/common/base/proto", IMPURE, "messages are plain data"),
    (
        "src/common/base/proto",
        &["crate::"],
        "messages are upstream's, and know nothing of this program",
    ),
    (
        "src/cluster/server/grpc",
        &[
            "hyper",
            "crate::http",
            "crate::server",
            "oxetcd_replication::transport",
            "oxetcd_client",
        ],
        "a call knows no transport",
    ),
    (
        "src/cluster/server/http",
        &[
            "crate::server",
            "crate::discovery",
            "oxetcd_client",
            "oxetcd_replication::wal",
        ],
        "nothing points back up, and handlers reach the data through the service",
    ),
    (
        "src/cluster/server/discovery",
        &[
            "oxetcd_lifecycle::bootstrap",
            "oxetcd_replication::transport",
            "std::fs",
            "TcpListener",
        ],
        "the service stands on a member or on a cluster's API, and keeps nothing itself",
    ),
    ("src/cli/cloudinit/plan", IMPURE, "the plan is pure"),
    ("src/cli/cloudinit/check", IMPURE, "checking is pure"),
    (
        "src/cli/cloudinit/document",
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
    "src/common/base/api.rs",
    "src/cluster/lifecycle/bootstrap/joint_restore/ballot.rs",
    "src/cluster/lifecycle/bootstrap/takeover/",
    "src/cluster/lifecycle/diagnosis/finding.rs",
    "src/cluster/lifecycle/upstream/etcd3/log.rs",
    "src/cluster/lifecycle/upstream/etcd_data/",
    "src/cluster/server/http",
    "src/common/base/proto",
    "src/cluster/server/grpc/codec.rs",
    "src/cluster/server/jwt.rs",
    "src/cluster/lifecycle/membership",
    "src/common/fleet/report",
    "src/common/client",
    "src/hosts/agent/announce/withhold.rs",
    "src/hosts/agent/backups/mod.rs",
    "src/hosts/agent/hook",
    "src/hosts/agent/reboot/pending.rs",
    "src/common/rollout/host/",
    "src/hosts/agent/saved_file.rs",
    "src/hosts/agent/services.rs",
    "src/hosts/agent/systemd/bus.rs",
    "src/cluster/lifecycle/upstream/data_dir/",
    "src/common/fleet/rollout/",
    "src/common/rollout/coordinator/",
    "src/hosts/hookfile/",
    "src/common/fleet/migrate/participant.rs",
    "src/cluster/store/migrate/rollouts/messages.rs",
    "src/common/fleet/byte_string.rs",
    "src/common/fleet/change_details.rs",
    "src/common/fleet/contact.rs",
    "src/common/fleet/fallback.rs",
    "src/common/fleet/history.rs",
    "src/common/fleet/renewal.rs",
    "src/common/fleet/hook_keys.rs",
    "src/common/fleet/hook_source.rs",
    "src/common/fleet/services/view.rs",
    "src/common/fleet/site.rs",
    "src/hosts/template/",
    "src/common/base/yaml/read.rs",
    "src/cli/ctl",
    "src/common/system/config",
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
    let readers = [
        "src/hosts/site/load/mod.rs",
        "src/hosts/site/git/",
        "src/hosts/site/keys_file/",
    ];
    let complaints: Vec<String> = sources("src/hosts/site")
        .into_iter()
        .filter(|source| !readers.iter().any(|reader| source.path.starts_with(reader)))
        .flat_map(|source| misnamed(&source, &words, "equal sources give equal keys"))
        .collect();
    report(&complaints);
}

#[test]
fn only_consensus_names_the_raft_crate() {
    let words = ["raft::", "raft_proto", "eraftpb", "protobuf"];
    let outside = sources("src")
        .into_iter()
        .filter(|source| !source.path.starts_with("src/cluster/replication/consensus"));
    let complaints: Vec<String> = outside
        .flat_map(|source| misnamed(&source, &words, "Raft is fenced behind consensus"))
        .collect();
    report(&complaints);
}

/// Files of `http` that report the member's state, or set up its threads. They serve no keys.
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
    for source in sources("src/cluster/server/http") {
        let file = source.path.trim_start_matches("src/cluster/server/http/");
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
        let found =
            |text: &str| misnamed(&source("src/cluster/store/x.rs", text), &words, "").len();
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
            misnamed(
                &source("src/cluster/store/tests.rs", "use std::fs;"),
                &words,
                ""
            )
            .len(),
            0
        );
    }
}
