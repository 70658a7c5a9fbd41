//! No write is answered before its sync returned. A kill cannot show this, since the page cache survives it; slow
//! syncs can.

use std::process::Child;
use std::time::{Duration, Instant};

use oxetcd_testing::process::isolated;
use tempfile::NamedTempFile;

use crate::cluster::{Cluster, Member};
use crate::wait::wait;

/// Added duration of each sync.
const DELAY: Duration = Duration::from_millis(300);

/// An answer that is earlier than this was given without a sync.
const SOONEST: Duration = Duration::from_millis(280);

#[test]
#[ignore = "needs strace"]
fn one_member_answers_after_its_sync() {
    let mut cluster = Cluster::prepare(
        1,
        &[
            "-peer-election-timeout=3000",
            "-peer-heartbeat-interval=500",
        ],
    );
    slow(&mut cluster.members[0]);
    cluster.wait_for(0, |member| member.try_set("/warm", "1"));
    for number in 0..3 {
        let started = Instant::now();
        let answer = cluster.members[0]
            .put(&format!("/v2/keys/s{number}"), "value=x")
            .expect("it serves");
        assert_eq!(answer.status, 201);
        assert!(
            started.elapsed() >= SOONEST,
            "answered after {:?}",
            started.elapsed()
        );
    }
}

/// Two of three disks are slow: every quorum has one of them.
#[test]
#[ignore = "needs strace"]
fn a_cluster_answers_after_a_quorum_of_syncs() {
    let timing = [
        "-peer-election-timeout=3000",
        "-peer-heartbeat-interval=300",
    ];
    let mut cluster = Cluster::start_with(3, &timing);
    for number in [0, 1] {
        cluster.members[number].kill();
        slow(&mut cluster.members[number]);
        cluster.wait_for(number, |member| {
            member
                .get("/v2/keys/formed?quorum=true")
                .is_ok_and(|a| a.status == 200)
        });
    }
    for number in 0..6 {
        let started = Instant::now();
        let answer = cluster.members[number % 3].put(&format!("/v2/keys/s{number}"), "value=x");
        assert!(answer.is_ok_and(|answer| answer.status == 201));
        assert!(
            started.elapsed() >= SOONEST,
            "answered after {:?}",
            started.elapsed()
        );
    }
}

fn slow(member: &mut Member) {
    let delay = format!("inject=fdatasync,fsync:delay_exit={}", DELAY.as_micros());
    member.start_under(&[
        "strace",
        // strace is not the parent, so that a kill reaches the daemon.
        "-D",
        "-f",
        "-qq",
        "-o",
        "/dev/null",
        "-e",
        "trace=fdatasync,fsync",
        "-e",
        &delay,
    ]);
}

/// Delays the syncs of a running member until it is dropped.
pub struct Tracer {
    process: Child,
    trace: NamedTempFile,
}

impl Tracer {
    /// Returns whether the member has entered a delayed sync.
    pub fn has_delayed_a_sync(&self) -> bool {
        self.output().contains("sync(")
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.trace).expect("the trace")
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // It exits with the daemon.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Delay each sync of a running member by `delay`, from now on.
pub fn slow_down(member: &Member, delay: Duration) -> Tracer {
    let inject = format!("inject=fdatasync,fsync:delay_enter={}", delay.as_micros());
    // Use a file, because strace reports each new thread. A closed pipe would then end strace, and the delay with it.
    let trace = NamedTempFile::new().expect("a file");
    let process = isolated("strace")
        .args(["-f", "-e", "trace=fdatasync,fsync", "-e"])
        .args([&inject, "-p", &member.pid().to_string()])
        .stderr(trace.reopen().expect("the file"))
        .spawn()
        .expect("strace starts");
    let tracer = Tracer { process, trace };

    // It prints a line once it is attached to all threads.
    wait(|| tracer.output().contains("attached"), || tracer.output());
    tracer
}
