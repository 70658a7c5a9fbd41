//! The leader's decisions on leases, from cluster version 11 on.

use data_encoding::HEXLOWER;

use super::*;
use crate::expired::list_expired;

fn at(seconds: u64) -> ClusterTime {
    ClusterTime::ZERO.plus(Duration::from_secs(seconds))
}

impl Run {
    /// Creates a store whose lease 7 has a TTL of 10 s, the key `a`, and a recorded renewal.
    fn with_renewed_lease(version: ClusterVersion) -> Self {
        let mut run = Self::new();
        run.store = Store::new(LIMITS);
        run.store.upgrade(version);
        run.ok(Operation::Grant { id: 7, ttl: 10 });
        run.ok(put("a", "", 7));
        run.ok(Operation::Renew(7));
        run
    }

    /// Returns whether the leader renews a lease without the log.
    fn keep(&mut self, id: LeaseId) -> bool {
        let renewals = Renewals {
            caller: Principal::Root,
            leases: vec![id],
        };
        self.keeper.enter_term(self.term);
        self.keeper.renew(&self.store, &renewals, self.now)[0].is_some()
    }

    /// Lets time pass until all leases have ended, and returns the number of seconds.
    fn wait_for_expiry(&mut self) -> usize {
        let has_ended = |_: &usize| {
            self.pass(1);
            self.store.leases().count() == 0
        };
        (1..100).find(has_ended).expect("an expiry")
    }
}

#[test]
fn a_lease_ends_one_ttl_after_its_last_renewal_in_memory() {
    let mut run = Run::with_renewed_lease(ClusterVersion::V11);
    for _ in 0..5 {
        assert_eq!(run.pass(9), 0);
        assert!(run.keep(7));
    }

    assert!(!run.keeper.has_work(&run.store, at(45)));
    assert!(run.keeper.has_work(&run.store, at(55)));
    assert_eq!(run.wait_for_expiry(), 10);
    assert_eq!(run.store.keyspace().count(), 0);
}

#[test]
fn the_first_renewal_of_each_term_needs_the_log() {
    let mut run = Run::new();
    run.ok(Operation::Grant { id: 7, ttl: 10 });
    for _ in 0..2 {
        assert!(!run.keep(7), "before the term's first entry");
        run.pass(1);
        assert!(!run.keep(7), "before the term's first renewal");
        run.ok(Operation::Renew(7));
        assert!(run.keep(7));
        run.term += 1;
    }
    assert!(!run.keep(8), "no such lease");
}

#[test]
fn an_expiry_and_a_late_renewal_take_effect_in_the_order_of_the_log() {
    for is_renewed_first in [false, true] {
        let mut run = Run::with_renewed_lease(ClusterVersion::V11);
        run.pass(0);
        run.now = at(10);
        let expiry = run.keeper.choose_expiry(&run.store, run.now);
        assert!(!run.keep(7));

        if is_renewed_first {
            run.ok(Operation::Renew(7));
        }
        run.ok(expiry.expect("an expiry"));
        assert_eq!(run.store.leases().get(7).is_some(), is_renewed_first);
    }
}

#[test]
fn a_lost_expiry_is_chosen_again_and_a_late_grant_expires() {
    let mut run = Run::with_renewed_lease(ClusterVersion::V11);
    run.pass(0);
    assert!(run.keeper.choose_expiry(&run.store, at(30)).is_some());

    // This entry was proposed long before it is applied, so the keeper has already scanned its deadline.
    run.ok(Operation::Grant { id: 8, ttl: 5 });
    let expected = Operation::Expire {
        due_by: at(31),
        leases: vec![8, 7],
    };
    assert_eq!(run.keeper.choose_expiry(&run.store, at(31)), Some(expected));
}

#[test]
fn a_lease_that_is_granted_again_has_only_its_new_ttl() {
    let mut run = Run::with_renewed_lease(ClusterVersion::V11);
    assert!(run.keep(7));
    run.ok(Operation::Revoke(7));
    run.ok(Operation::Grant { id: 7, ttl: 3 });
    assert_eq!(run.wait_for_expiry(), 3);
}

#[test]
fn the_deadline_of_an_announcement_shows_a_renewal_in_memory() {
    let mut run = Run::with_renewed_lease(ClusterVersion::V11);
    run.ok(put("/web/1", "", 7));
    run.pass(4);
    assert!(run.keep(7));

    let find_deadline = |id, lease| run.keeper.find_deadline(id, lease);
    let announcements = run.store.list_announcements("web/", find_deadline);
    assert_eq!(announcements[0].deadline, at(14).as_nanos());
}

#[test]
fn many_leases_expire_in_several_entries() {
    let mut run = Run::new();
    (1..=2_500).for_each(|id| run.ok(Operation::Grant { id, ttl: 5 }));
    assert_eq!((run.pass(5), run.store.leases().count()), (3, 0));
}

#[test]
fn below_cluster_version_11_the_log_has_every_renewal() {
    let mut run = Run::with_renewed_lease(ClusterVersion::V10);
    assert!(!run.keep(7));
    assert!(
        !run.store
            .leases()
            .get(7)
            .expect("a lease")
            .is_kept_by_leader()
    );
    let expiry = Operation::Expire {
        due_by: at(10),
        leases: vec![7],
    };
    assert_eq!(run.apply(expiry), Err(Error::NotEnabled));

    let mut raised = Run::new();
    raised.store = run.store.clone().at_latest_version();
    assert!(!raised.keep(7));
    assert_eq!((run.wait_for_expiry(), raised.wait_for_expiry()), (10, 10));
}

#[test]
fn a_restore_assumes_that_a_renewed_lease_was_renewed_until_the_backup() {
    let mut run = Run::with_renewed_lease(ClusterVersion::V11);
    run.ok(Operation::Grant { id: 8, ttl: 100 });
    run.ok(put("b", "", 8));
    run.now = at(60);
    run.ok(Operation::Maintain);
    let count_expired = |store: &Store, seconds| list_expired(store, at(seconds)).v3.len();
    assert_eq!([69, 70].map(|now| count_expired(&run.store, now)), [0, 1]);

    run.store.assume_renewals(at(65));
    let counts = [74, 75, 100].map(|now| count_expired(&run.store, now));
    assert_eq!(counts, [0, 1, 2]);
}

/// The first line is an image with the renewed lease 7, and the second line is the expiry of that lease.
#[test]
fn the_lease_formats_of_cluster_version_11_keep_their_bytes() {
    let stored = include_str!("../../../../../tests/data/cluster-version-11/leases.hex");
    let decode = |line: &str| HEXLOWER.decode(line.as_bytes()).expect("hex");
    let lines = Vec::from_iter(stored.lines().map(decode));

    let mut run = Run::new();
    run.store = crate::image::decode(&lines[0], LIMITS).expect("an image");
    assert_eq!(run.image(), lines[0]);
    assert!(run.keep(7));

    let expiry = run.keeper.choose_expiry(&run.store, at(10));
    let command = encode(&Principal::Root, &expiry.expect("an expiry"));
    assert_eq!(command, lines[1]);
    assert!(!crate::codec::is_forwardable(&command));
}
