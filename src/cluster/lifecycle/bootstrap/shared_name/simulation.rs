//! Simulates hosts that found a cluster from one name, with late boots, outdated lookups and partitions.

use oxetcd_base::cluster::{Address, MemberId};
use oxetcd_testing::random::Random;

use super::rule::{Decision, Response, View};

const SIZE: usize = 3;
const SEEDS: u64 = 150;
const STEPS: usize = 600;

#[derive(Default)]
struct Host {
    is_booted: bool,
    /// The number of the founder of its cluster.
    cluster: Option<usize>,
    /// The side of the partition that it is on.
    side: bool,
    /// The number of hosts that its resolver knows. The name only grows, and a cache never goes back.
    resolved: usize,
    view: Option<View>,
    responses: Vec<(Address, Response)>,
    /// Whether it has decided to found, and has not finished yet.
    is_founding: bool,
}

struct World {
    random: Random,
    hosts: Vec<Host>,
    /// The hosts in the order in which the name has got them.
    listed: Vec<usize>,
    founders: Vec<usize>,
    has_faults: bool,
}

fn to_address(number: usize) -> Address {
    let name = Address::parse("members.test:7001").expect("an address");
    name.with_ip(format!("10.0.0.{number}").parse().ok())
}

impl World {
    fn new(seed: u64, count: usize) -> Self {
        Self {
            random: Random::new(seed),
            hosts: Vec::from_iter((0..count).map(|_| Host::default())),
            listed: Vec::new(),
            founders: Vec::new(),
            has_faults: true,
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            let number = self.random.index(self.hosts.len());
            if self.has_faults && self.random.permille(30) {
                self.hosts[number].side = self.random.permille(300);
            } else if !self.listed.contains(&number) && self.random.permille(100) {
                self.listed.push(number);
            } else if self.hosts[number].cluster.is_none() {
                self.step(number);
            }
        }
    }

    fn heal(&mut self) {
        self.has_faults = false;
        for (number, host) in self.hosts.iter_mut().enumerate() {
            (host.is_booted, host.side) = (true, false);
            if !self.listed.contains(&number) {
                self.listed.push(number);
            }
        }
    }

    /// Takes one step of a host. Others act between its lookup, each of its probes, its decision and its founding.
    fn step(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        if !host.is_booted {
            host.is_booted = self.random.permille(200);
            return;
        }
        if host.is_founding {
            if self.random.permille(200) {
                host.cluster = Some(number);
                self.founders.push(number);
            }
            return;
        }

        let view = host.view.clone().unwrap_or_else(|| View::new(Vec::new()));
        if let Some(address) = view.addresses().get(host.responses.len()) {
            let response = self.respond(number, address);
            self.hosts[number]
                .responses
                .push((address.clone(), response));
            return;
        }

        match view.decide(&host.responses, SIZE as u64) {
            Decision::Found => host.is_founding = true,
            Decision::Join => host.cluster = self.founders.first().copied(),
            Decision::Wait(_) => {
                if !self.has_faults || self.random.permille(300) {
                    host.resolved = self.listed.len();
                }
                let seen = self.listed[..host.resolved].iter().copied();
                host.view = Some(View::new(seen.map(to_address).collect()));
                host.responses.clear();
            }
        }
    }

    fn respond(&self, asking: usize, address: &Address) -> Response {
        let number = (0..self.hosts.len()).find(|number| to_address(*number) == *address);
        let number = number.expect("a host");
        let host = &self.hosts[number];
        if number == asking {
            Response::Own
        } else if !host.is_booted || host.side != self.hosts[asking].side {
            Response::Silent("timed out".to_owned())
        } else if host.cluster.is_some() {
            Response::HasCluster
        } else {
            Response::Waiting {
                id: MemberId::new(number as u64 + 1).expect("not zero"),
                view: host.view.as_ref().map(View::digest),
            }
        }
    }

    fn assert_one_cluster(&mut self, seed: u64) {
        self.heal();
        self.run();
        assert_eq!(self.founders.len(), 1, "seed {seed}");
        assert!(
            self.hosts.iter().all(|host| host.cluster.is_some()),
            "seed {seed}"
        );
    }
}

#[test]
fn hosts_that_boot_in_any_order_found_one_cluster() {
    let mut founded_despite_faults = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(seed, 5);
        world.run();
        founded_despite_faults += world.founders.len() as u64;
        world.assert_one_cluster(seed);
    }
    assert!(founded_despite_faults > SEEDS / 4);
}

#[test]
fn new_hosts_found_nothing_while_listed_members_are_down_or_cut_off() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed, 2 * SIZE);
        for number in SIZE..2 * SIZE {
            world.hosts[number].cluster = Some(SIZE);
            world.hosts[number].is_booted = world.random.permille(200);
            world.listed.push(number);
        }
        world.founders.push(SIZE);

        world.run();
        world.assert_one_cluster(seed);
    }
}

#[test]
fn fewer_hosts_than_the_size_found_nothing() {
    let mut world = World::new(0, SIZE - 1);
    world.heal();
    world.run();
    assert_eq!(world.founders, [0; 0]);
}

#[test]
fn a_host_with_two_addresses_counts_once() {
    let view = View::new((0..3).map(to_address).collect());
    let other = Response::Waiting {
        id: MemberId::new(7).expect("not zero"),
        view: Some(view.digest()),
    };
    let responses = [Response::Own, other.clone(), other];
    let responses = Vec::from_iter((0..3).map(to_address).zip(responses));

    assert!(matches!(view.decide(&responses, 3), Decision::Wait(_)));
    assert_eq!(view.decide(&responses, 2), Decision::Found);
}
