//! Passwords, challenges, and requests through a proxy.

use std::io::Read;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, tcgetattr};
use nix::unistd::Pid;
use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, TIMEOUT};
use crate::http::{Answer, request_with};
use crate::user_files::{ETCDCTL, run};

fn get(cluster: &Cluster, path: &str, header: &str) -> Answer {
    request_with(
        cluster.members[0].client,
        "GET",
        path,
        &format!("{header}\r\n"),
        "",
        TIMEOUT,
    )
    .expect("a response")
}

fn start_with_root() -> Cluster {
    let cluster = Cluster::start(1);
    let endpoint = cluster.members[0].client.to_string();
    for arguments in ["user add root:pw", "auth enable"] {
        assert_eq!(
            run(isolated(ETCDCTL)
                .args(["-C", &endpoint])
                .args(arguments.split(' ')))
            .0,
            0
        );
    }
    cluster
}

#[test]
fn a_request_through_a_proxy_is_not_local() {
    let cluster = Cluster::start(1);
    let status = |name: &str| get(&cluster, "/v2/snapshot", &format!("{name}: 10.0.0.9")).status;
    assert_eq!(status("X-Request-Id"), 200);
    let names = "X-Real-IP X-Client-IP True-Client-IP CF-Connecting-IP X-Cluster-Client-IP X-Forwarded Forwarded-For \
                 X-Original-Forwarded-For X-Envoy-External-Address X-Remote-Addr Via";
    for name in names.split(' ') {
        assert_eq!(status(name), 403, "{name}");
    }
}

#[test]
fn four_hundred_logins_on_a_cold_cache_succeed() {
    let cluster = start_with_root();
    std::thread::scope(|scope| {
        for _ in 0..400 {
            scope.spawn(|| {
                assert_eq!(
                    get(
                        &cluster,
                        "/v2/auth/users",
                        "Authorization: Basic cm9vdDpwdw=="
                    )
                    .status,
                    200
                )
            });
        }
    });
}

#[test]
fn a_401_has_a_challenge_except_for_the_console() {
    let cluster = start_with_root();
    for (header, has_challenge) in [
        ("Accept: */*", true),
        ("X-Requested-With: XMLHttpRequest", false),
    ] {
        let response = get(&cluster, "/v2/auth/users", header);
        assert_eq!(
            (response.status, response.head.contains("Basic realm=")),
            (401, has_challenge)
        );
    }
}

#[test]
fn the_prompt_restores_the_echo_however_it_ends() {
    let cluster = Cluster::start(1);
    let endpoint = format!("localhost:{}", cluster.members[0].client.port());
    for arguments in [["-u", "a", "ls"], ["user", "add", "a"]] {
        for signal in [Some(Signal::SIGINT), Some(Signal::SIGTERM), None] {
            let terminal = nix::pty::openpty(None, None).expect("a terminal");
            let echoes = || {
                tcgetattr(&terminal.slave)
                    .expect("flags")
                    .local_flags
                    .contains(LocalFlags::ECHO)
            };
            // A shell starts background jobs, such as this test, with SIGINT ignored.
            let mut child = isolated("env")
                .args(["--default-signal", ETCDCTL, "-C", &endpoint])
                .args(arguments)
                .stdin(terminal.slave.try_clone().expect("a copy"))
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
                .expect("etcdctl starts");
            child
                .stderr
                .as_mut()
                .expect("a pipe")
                .read_exact(&mut [0])
                .expect("a prompt");
            assert!(!echoes());
            // The resolver's thread must have ended.
            cluster.wait_for(0, |_| {
                std::fs::read_dir(format!("/proc/{}/task", child.id()))
                    .expect("it runs")
                    .all(|task| {
                        let name =
                            std::fs::read_to_string(task.expect("a thread").path().join("comm"));
                        !name.unwrap_or_default().starts_with("tokio")
                    })
            });
            match signal {
                Some(signal) => {
                    kill(Pid::from_raw(child.id().cast_signed()), signal).expect("sent")
                }
                None => assert_eq!(nix::unistd::write(&terminal.master, b"pw\n"), Ok(3)),
            }
            assert_eq!(child.wait().expect("it ends").success(), signal.is_none());
            assert!(echoes(), "{arguments:?} {signal:?}");
        }
    }
}
