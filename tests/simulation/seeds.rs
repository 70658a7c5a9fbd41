//! Runs the two tests of the simulation that need many seeds. A failure is a panic.

#[allow(dead_code, unused_imports, reason = "the other tests use them")]
#[path = "main.rs"]
mod simulation;

// Its modules find each other at the root of the crate.
use simulation::*;

fn main() {
    let tests = [the_bugs_of_hosts_are_caught, every_seed_holds];
    for test in tests {
        test();
    }
    println!("{} passed, 0 failed", tests.len());
}
