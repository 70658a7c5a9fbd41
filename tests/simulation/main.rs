//! Simulation of a cluster: the consensus and storage code on a simulated disk, network and clock. A run has one
//! thread and one seed.
//!
//! `OXETCD_SEEDS=N` runs N seeds, `OXETCD_FIRST_SEED=S` starts with seed S, `OXETCD_SEED=S` runs seed S alone.

#![allow(unreachable_pub, reason = "a test is a crate of its own")]

pub(crate) mod bootstrap;
pub(crate) mod client;
pub(crate) mod expected_log;
pub(crate) mod expiry;
pub(crate) mod faults;
pub(crate) mod host;
pub(crate) mod host_bug;
pub(crate) mod membership;
pub(crate) mod network;
pub(crate) mod promises;
pub(crate) mod reference;
pub(crate) mod requests;
pub(crate) mod v3;
pub(crate) mod watcher;
pub(crate) mod world;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oxetcd_testing::effort::quick_or_full;

use host_bug::HostBug;
use world::silent_voters::Replacement;
use world::{Outcome, World};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Default number of seeds.
const SEEDS: u64 = 2;

/// Maximum number of threads that run seeds.
const THREADS_MAX: usize = 2;

/// Maximum number of seeds until the bug of a host is caught.
const HOST_BUG_SEEDS: u64 = 60;

/// Every so many seeds, beginning with seed 1, one is run twice to check that runs are deterministic.
const REPEAT_EVERY: u64 = 20;

#[cfg_attr(test, test)]
pub(crate) fn every_seed_holds() {
    let (first, count) = match number("OXETCD_SEED") {
        Some(seed) => (seed, 1),
        None => (
            number("OXETCD_FIRST_SEED").unwrap_or(1),
            number("OXETCD_SEEDS").unwrap_or(SEEDS),
        ),
    };
    let next = AtomicU64::new(first);
    let counts: Mutex<BTreeMap<&'static str, u64>> = Mutex::default();
    let failures: Mutex<Vec<String>> = Mutex::default();
    let threads = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(THREADS_MAX);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first.saturating_add(count)
                        || !failures.lock().expect("no panic").is_empty()
                    {
                        return;
                    }
                    match run(seed) {
                        Ok(outcome) => {
                            let mut counts = counts.lock().expect("no panic");
                            outcome
                                .counts
                                .into_iter()
                                .for_each(|(name, n)| *counts.entry(name).or_default() += n);
                        }
                        Err(why) => failures.lock().expect("no panic").push(why),
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().expect("no panic");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    println!(
        "{count} seeds, each with at least {} operations and {} faults:",
        world::OPERATIONS,
        world::FAULTS
    );
    for (name, times) in counts.into_inner().expect("no panic") {
        println!("  {name:<32} {times}");
    }
}

#[cfg_attr(test, test, ignore = "searches up to 60 seeds for each planted defect")]
pub(crate) fn the_bugs_of_hosts_are_caught() {
    for (bug, expected) in HostBug::ALL {
        let mut seeds = bug.likely_seed().into_iter().chain(1..=HOST_BUG_SEEDS);
        let caught = seeds.find_map(|seed| {
            let why = World::new(seed).with_host_bug(bug).run().err()?;
            Some((seed, why))
        });
        let (seed, why) = caught.unwrap_or_else(|| panic!("{bug:?} was not caught"));
        assert!(why.contains(expected), "{bug:?}: {why}");
        println!("{bug:?} caught with seed {seed}: {why}");
    }
}

/// A first attempt to hand the lead over may find no active member, or fail. The next one must follow soon.
#[test]
fn a_leader_with_a_full_disk_hands_the_lead_over() {
    let led = (1..=quick_or_full(4, 20)).filter_map(|seed| {
        let led = World::new(seed).lead_on_full_disk(Duration::from_secs(2));
        led.unwrap_or_else(|why| panic!("seed {seed}: {why}"))
    });
    let led: Vec<Duration> = led.collect();
    println!("it led for {led:?}");
    assert!(!led.is_empty(), "no leader noticed its full disk");
}

#[test]
fn a_lost_voter_is_replaced_without_risk_to_the_quorum() {
    let worlds = (1..).map(|seed| (seed, World::new(seed)));
    let worlds = worlds.filter(|(_, world)| world.survives_a_loss());
    for (case, (seed, world)) in (0..quick_or_full(16, 320)).zip(worlds) {
        let plan = Replacement {
            is_full: case & 1 != 0,
            is_new_first: case & 2 != 0,
            is_partition: case & 4 != 0,
            returns: case & 8 != 0,
        };
        assert_eq!(world.replace_voter(plan), Ok(()), "seed {seed}, {plan:?}");
    }
}

#[test]
fn a_voter_keeps_its_seat_for_a_minute_and_until_a_new_host_comes() {
    for (delay, expected) in [(1, 60), (70, 70)] {
        let world = (1..).map(World::new).find(World::survives_a_loss);
        let kept = world
            .expect("a seed")
            .measure_replacement(Duration::from_secs(delay));
        let seconds = kept.expect("no violation").as_secs_f64();
        let expected = f64::from(expected);
        assert!(
            (expected - 0.1..expected + 2.0).contains(&seconds),
            "{seconds} s"
        );
    }
}

#[test]
fn requests_make_progress_on_slow_links() {
    for (seed, millis) in (1..=quick_or_full(4, 16)).zip([20, 120, 300, 800].into_iter().cycle()) {
        let result = World::new(seed).run_on_slow_links(Duration::from_millis(millis));
        assert_eq!(result, Ok(()), "seed {seed}, round trip of {millis} ms");
    }
}

/// Run a seed, and some seeds twice.
fn run(seed: u64) -> Result<Outcome, String> {
    let run = || {
        // The message of a panic has the thread's name, also if the process aborts.
        std::thread::Builder::new()
            .name(format!("OXETCD_SEED={seed}"))
            .spawn(move || World::new(seed).with_v3().run())
            .expect("a thread starts")
            .join()
            .unwrap_or_else(|_| Err("a panic".to_owned()))
    };
    let failed = |why| {
        format!("seed {seed}: {why}\nreplay with OXETCD_SEED={seed} cargo test --test simulation")
    };
    let outcome = run().map_err(failed)?;
    if seed % REPEAT_EVERY == 1 && run().map_err(failed)?.trace != outcome.trace {
        return Err(failed("a second run of the seed differs".to_owned()));
    }
    Ok(outcome)
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}
