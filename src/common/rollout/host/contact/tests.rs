use super::ContactPath::{Inbound, Outbound};
use super::ContactVerdict::{Intact, Lost, Pending};
use super::MemberPort::{Client, Peer};
use super::*;

/// Parses `OUTBOUND/INBOUND/LATERAL`. Each word has a member, and the states of its client and peer
/// ports: `+` is open, `r` refused, and `-` unreachable. The host is the member `a`, or a worker.
fn parse(text: &str) -> ContactSurvey {
    let mut parts = text.split('/').map(|part| {
        let mut probes = Vec::new();
        for word in part.split_whitespace() {
            let (member, states) = word.split_at(1);
            for (port, state) in MemberPort::ALL.into_iter().zip(states.chars()) {
                let state = match state {
                    '+' => PortState::Open,
                    'r' => PortState::Refused,
                    _ => PortState::Unreachable,
                };
                let member = member.to_owned();
                probes.push(PortProbe {
                    member,
                    port,
                    state,
                });
            }
        }
        probes
    });

    ContactSurvey {
        outbound: parts.next().unwrap_or_default(),
        inbound: parts.next().unwrap_or_default(),
        lateral: parts.next().unwrap_or_default(),
        has_leader: false,
        expects_survivor: true,
        is_only_host: false,
    }
}

/// Returns the verdict `seconds` after the surveys, of which the first precedes the turn.
fn judge(surveys: &[&str], seconds: u64) -> ContactVerdict {
    let start = Instant::now();
    let baseline = ContactPath::list_open(&parse(surveys[0]));
    let mut check = ContactCheck::new(&baseline, Duration::from_secs(30));
    for survey in &surveys[1..] {
        check.observe(&parse(survey), start);
    }
    check.judge(start + Duration::from_secs(seconds))
}

#[test]
fn a_port_that_connects_with_no_remaining_host_is_lost_within_the_health_timeout() {
    for (after, path) in [
        ("b++/a-+ a-+", Inbound(Client)),
        ("b++ c--/a+r", Inbound(Peer)),
        ("b+r c+r/a++", Outbound(Peer)),
        ("b-- c--", Outbound(Client)),
        ("b-- crr//b++ crr", Outbound(Client)),
    ] {
        assert_eq!(judge(&["b++/a++", after], 5), Pending, "{after}");
        assert_eq!(judge(&["b++/a++", after], 30), Lost(path), "{after}");
    }
}

#[test]
fn absent_hosts_and_ports_that_were_closed_before_fail_no_turn() {
    for surveys in [
        ["b++/a++", "b-- c++/a-- a++"],
        ["b++/a++", "b++"],
        ["b++/a++", "b-- crr//b-- crr"],
        ["b+-/a-+", "b+-/a-+"],
        ["", ""],
    ] {
        assert_eq!(judge(&surveys, 600), Intact, "{surveys:?}");
    }
}

#[test]
fn only_a_new_connection_clears_a_closed_port() {
    assert_eq!(judge(&["b++/a++", "b++/a-+", "b++/a++"], 30), Intact);
    assert_eq!(
        judge(&["b++/a++", "b++/a-+", "b++"], 30),
        Lost(Inbound(Client))
    );
}

#[test]
fn members_may_stop_for_a_minute() {
    assert_eq!(judge(&["b++/a++", "brr c--"], 65), Pending);
    assert_eq!(judge(&["b++/a++", "brr c--"], 75), Lost(Outbound(Client)));
}

#[test]
fn a_sole_member_is_cut_off_if_its_workers_fall_silent_with_the_change() {
    assert_eq!(judge(&["/a++", ""], 30), Lost(Inbound(Client)));
    assert_eq!(judge(&["/a++", "/a++", ""], 30), Intact);
}

#[test]
fn a_sole_member_misses_its_silent_workers_until_they_are_forgotten() {
    let mut survey = parse("");
    assert!(Inbound(Client).is_missing(&survey));

    survey.is_only_host = true;
    assert!(!Inbound(Client).is_missing(&survey));
}

#[test]
fn a_sole_member_does_not_miss_the_members_that_were_removed() {
    assert!(!Outbound(Client).is_missing(&parse("/a++")));
}

#[test]
fn members_may_be_silent_for_a_minute_if_no_witness_exists() {
    for (after, has_leader, limit) in [
        ("b-- c--", false, 70),
        ("b-- c--", true, 30),
        ("b-+ c--", false, 30),
    ] {
        let survey = ContactSurvey {
            has_leader,
            expects_survivor: false,
            ..parse(after)
        };
        let start = Instant::now();
        let mut check = ContactCheck::new(&[Outbound(Client)], Duration::from_secs(30));
        check.observe(&survey, start);

        let verdicts =
            [limit - 1, limit].map(|seconds| check.judge(start + Duration::from_secs(seconds)));
        assert_eq!(verdicts, [Pending, Lost(Outbound(Client))], "{survey:?}");
    }
}
