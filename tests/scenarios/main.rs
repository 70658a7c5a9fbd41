//! The recorded behaviour of 0.4.6 (`tests/data/compat`), changed where we differ on purpose, replayed against the
//! real server and etcdctl. Scenarios run in parallel, each worker with its own server.

#![allow(unreachable_pub, reason = "a test is a crate of its own")]

mod etcdctl;
mod exchange;
mod expect;
mod limits;
mod malformed;
mod pattern;
mod scenario;
mod server;
mod socket;

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread::ScopedJoinHandle;

use scenario::{File, Scenario};
use server::Server;

/// Number of servers for files without needs, unless `SCENARIOS_SERVERS` sets it.
const SERVERS: usize = 12;

/// The needs that a file can have, each with the option of its server.
const NEEDS: [(&str, &str); 3] = [
    ("cors-any", "-cors=*"),
    (
        "cors-list",
        "-cors=http://one.example,http://two.example:8080",
    ),
    ("history-1000", "-watch-history=1000"),
];

#[test]
fn recorded_cases_are_met() {
    let steps = play(files(&[]), Via::Member);
    assert!(steps >= 1646, "only {steps} steps were found");
}

#[test]
fn recorded_key_and_watch_cases_are_met_through_a_proxy() {
    // The others are about the member itself, its peer port and etcdctl.
    let steps = play(files(&["admin", "info", "ctl_"]), Via::Proxy);
    assert!(steps >= 1131, "only {steps} steps were found");
}

/// Returns the path of a program under test. `SCENARIOS_PROGRAMS` selects the folder of another build.
fn program(name: &str) -> PathBuf {
    match std::env::var_os("SCENARIOS_PROGRAMS") {
        Some(folder) => Path::new(&folder).join(name),
        None => Path::new(env!("CARGO_BIN_EXE_etcd")).with_file_name(name),
    }
}

/// The server to which requests are sent.
#[derive(Clone, Copy, PartialEq)]
enum Via {
    Member,
    Proxy,
}

/// Plays the files, and returns the number of their steps.
fn play(files: Vec<File>, via: Via) -> usize {
    // One replay at a time: in some cases, a request must arrive within a TTL of one second.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let mut queues: Vec<(&str, Mutex<Vec<Scenario>>)> = Vec::new();
    let (mut plain, mut steps) = (Vec::new(), 0);
    for file in files {
        steps += file.scenarios.iter().map(Scenario::steps).sum::<usize>();
        match file.needs.as_deref() {
            Some(need) => queues.push((option(need), Mutex::new(file.scenarios))),
            None => plain.extend(file.scenarios),
        }
    }
    // The longest ones first: a queue is emptied from its end.
    plain.sort_by(|one, other| one.waits().total_cmp(&other.waits()));
    let plain = Mutex::new(plain);
    let failures = Mutex::new(Vec::new());
    let server_count = std::env::var("SCENARIOS_SERVERS")
        .map_or(SERVERS, |count| count.parse().expect("a number of servers"));
    assert!(server_count > 0, "the cases need a server");
    let workers = std::iter::repeat_n((None, &plain), server_count)
        .chain(queues.iter().map(|(option, queue)| (Some(*option), queue)));
    std::thread::scope(|scope| {
        // Start all servers before any case, because a start takes far more CPU time than a request.
        let starts =
            Vec::from_iter(workers.map(|(option, queue)| {
                (scope.spawn(move || start(via, option.as_slice())), queue)
            }));
        let finish =
            |(start, queue): (ScopedJoinHandle<_>, _)| (start.join().expect("it starts"), queue);
        for (servers, queue) in Vec::from_iter(starts.into_iter().map(finish)) {
            let failures = &failures;
            scope.spawn(move || work(&servers, queue, failures));
        }
    });
    let failures = failures.into_inner().expect("no worker died");
    assert!(
        failures.is_empty(),
        "{} of {steps} steps failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
    steps
}

/// A member, and the proxy in front of it, if any.
type Servers = (Server, Option<Server>);

fn start(via: Via, options: &[&str]) -> Servers {
    let server = Server::start(options);
    let peers = format!("-peers={}", server.peer);
    let proxy = (via == Via::Proxy).then(|| {
        let mut proxy = Server::start(&[options, &["-proxy=on", &peers]].concat());
        // It has no peer port.
        proxy.peer.clone_from(&server.peer);
        proxy.name.clone_from(&server.name);
        proxy
    });
    (server, proxy)
}

/// Plays the scenarios in `queue`.
fn work((server, proxy): &Servers, queue: &Mutex<Vec<Scenario>>, failures: &Mutex<Vec<String>>) {
    loop {
        let Some(scenario) = queue.lock().expect("no worker died").pop() else {
            break;
        };
        let found = scenario.play(proxy.as_ref().unwrap_or(server));
        failures.lock().expect("no worker died").extend(found);
    }
}

/// The option of a server for a need.
fn option(need: &str) -> &'static str {
    let known = NEEDS.iter().find(|(name, _)| *name == need);
    known
        .unwrap_or_else(|| panic!("{need} is not known here"))
        .1
}

fn files(except: &[&str]) -> Vec<File> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/compat");
    let entries = std::fs::read_dir(&folder).expect("the recorded cases");
    let mut paths: Vec<_> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !except.iter().any(|prefix| name.starts_with(prefix))
    });
    paths.sort();
    paths.iter().map(|path| File::read(path)).collect()
}
