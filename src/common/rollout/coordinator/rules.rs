//! The safety rules of `docs/rollouts/rollouts.md`. The simulation tests disable one rule at a time, to
//! prove that the tests can detect a violation of each rule.

/// A rollout safety rule. Code that enforces a rule calls [`Rule::applies`], so searching for the variant finds that code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Rule 1: the last healthy instance of a redundant service stays up.
    LastInstance,
    /// Rule 1 for a service with `min-healthy`: that many instances stay up.
    MinHealthy,
    /// Rule 2: hosts whose services are already down take their turns first. A failure on such a
    /// host is not blamed on the change.
    DownHostsFirst,
    /// Rule 2 in a site: a host whose service is down holds no turn of the healthy hosts.
    RepairsRunBeside,
    /// Rule 3: a new change goes to at most one healthy host, the canary, until it has succeeded
    /// there.
    SingleCanary,
    /// Rule 3 in a site: only one host at a time runs `before-start`.
    OneBeforeStart,
    /// Rule 4: the services of hosts that have applied the change are monitored until the rollout
    /// ends.
    ObserveUpdated,
    /// Rule 5: a turn fails if a service starts during the turn and then dies.
    DeathFailsTurn,
    /// Rule 6: hooks that watch a service, such as a load balancer's, must confirm each instance's withdrawal and return.
    FollowersConfirm,
    /// Rule 7: each service in the hook's `services` setting is withdrawn before the command, and
    /// announced again after `verify`.
    WithdrawFirst,
    /// Rule 8: time spent waiting, for example for the cluster or a load balancer, does not count
    /// towards a hook's timeouts.
    WaitingIsNotFailing,
    /// Rule 9: one faulty host cannot keep the other hosts from returning to values that worked
    /// before.
    Recovery,
    /// Rule 10: a service's primary takes its turn last, and alone.
    PrimaryLast,
    /// Rule 10: the results of the check `primary` must be newer than the previous turn.
    CurrentPrimary,
    /// Rule 11: a turn whose host is gone halts a change that may be the cause.
    LostTurnHalts,
    /// Rule 11: after such a turn, no voter takes one until all voters are live.
    VotersLive,
    /// Rule 11: only one voter at a time tries a change that no voter has passed.
    VoterCanary,
    /// The rule for outcomes: a host's older result never overrides its newer one.
    NewerResult,
}

impl Rule {
    /// Returns whether the rule is enforced, which it always is outside of tests.
    pub(crate) fn applies(self) -> bool {
        cfg_select! {
            test => REMOVED.get() != Some(self),
            _ => true,
        }
    }
}

#[cfg(test)]
thread_local! {
    /// The rule that the test on this thread has switched off.
    pub(crate) static REMOVED: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}
