//! Tests of the separation of releases and facts. The simulation `guards` tests it among faults.

use super::*;

fn to_facts(entries: &[(&str, &str)]) -> Facts {
    let entries = entries.iter();
    Facts(
        entries
            .map(|&(key, value)| (key.into(), value.as_bytes().into()))
            .collect(),
    )
}

fn to_inputs(permanent: &str, expiring: &str) -> InputDigests {
    InputDigests {
        permanent: permanent.to_owned(),
        expiring: expiring.to_owned(),
        ..InputDigests::default()
    }
}

fn to_ledger(passed: InputDigests) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.note_pass(passed, |_| true);
    ledger
}

fn to_wanted<'a>(inputs: &'a InputDigests, rendered: &'a str) -> Wanted<'a> {
    Wanted {
        inputs,
        rendered,
        facts: &inputs.expiring,
        replacements: "",
        comparison: Comparison {
            can_roll_back: true,
            ..Comparison::default()
        },
        has_never_passed: false,
        has_failed: false,
        has_lost_files: false,
    }
}

#[test]
fn only_a_release_is_rolled_back_and_only_facts_are_refreshed() {
    for (release, fact, scope, needs_turn, can_roll_back, refreshes) in [
        ("one", "p2", TurnScope::Releases, false, false, true),
        ("two", "p1", TurnScope::Releases, true, true, false),
        ("two", "p2", TurnScope::Releases, true, true, true),
        ("one", "p2", TurnScope::Everything, true, false, false),
        ("two", "p2", TurnScope::Everything, true, true, false),
    ] {
        let inputs = to_inputs(release, fact);
        let decision = to_ledger(to_inputs("one", "p1")).decide(&to_wanted(&inputs, "x"), scope);
        assert_eq!(
            [
                !decision.comparison.is_current,
                decision.comparison.can_roll_back,
                decision.refresh.is_some()
            ],
            [needs_turn, can_roll_back, refreshes],
            "{release}, {fact}, {scope:?}"
        );
    }
}

#[test]
fn a_failed_change_keeps_its_version_until_a_replacing_key_is_corrected() {
    let mut ledger = to_ledger(to_inputs("one", "p1"));
    let mut identify = |expiring, replacements| {
        let inputs = to_inputs("two", expiring);
        let wanted = Wanted {
            replacements,
            has_failed: true,
            ..to_wanted(&inputs, expiring)
        };
        ledger.decide(&wanted, TurnScope::Releases).version
    };

    assert_eq!(identify("p1 typo", "typo"), "p1 typo");
    assert_eq!(identify("p2 typo", "typo"), "p1 typo");
    assert_eq!(identify("p2 good", "good"), "p2 good");
}

#[test]
fn the_copies_are_outdated_once_other_facts_were_installed() {
    let mut ledger = to_ledger(to_inputs("one", "p1"));
    ledger.note_install("p1");
    assert!(ledger.has_copies_with(None));

    ledger.note_install("p2");
    assert!(!ledger.has_copies_with(None) && !ledger.has_copies_with(Some("p2")));

    ledger.note_rollback(Some(String::from("p2")));
    assert!(ledger.has_copies_with(Some("p2")) && !ledger.has_copies_with(Some("p1")));
}

#[test]
fn a_key_that_is_made_permanent_stays_a_fact_until_its_release_passes() {
    let look_up = |key: &str| match key {
        "/primary" => KeyState::Permanent(b"new"),
        "/dropped" => KeyState::Unwatched,
        _ => KeyState::Absent,
    };
    let saved = to_facts(&[("/primary", "p1"), ("/dropped", "x"), ("/expired", "x")]);

    let mut known = KnownFacts::from_saved(saved.clone());
    known.follow(Facts::default(), look_up);
    let kept = to_facts(&[("/primary", "p1"), ("/dropped", "x")]);
    assert_eq!(known.newest(), Some(&kept));
    known.note_pass(|_| true);
    assert_eq!(known.newest(), Some(&Facts::default()));

    let mut known = KnownFacts::from_keys(saved.0.into_keys().collect());
    known.follow(Facts::default(), look_up);
    assert_eq!(known.newest(), Some(&to_facts(&[("/primary", "new")])));
}
