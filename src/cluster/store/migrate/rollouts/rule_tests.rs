//! The recorded bytes of what cluster version 5 adds to rollouts and drains.

use data_encoding::HEXLOWER;

use oxetcd_base::api::Api;

use super::Records;
use super::messages::*;
use super::record_codec::{decode_record_change, put_records, records};
use crate::encoding::binary::Reader;

/// The log entry of each of `list_changes`, and the records after them, as lines of hexadecimal digits.
pub(crate) const RECORDED: &str =
    include_str!("../../../../../tests/data/cluster-version-5/rule.hex");

/// Returns a change of each new kind. Each raises the revision by one.
fn list_changes() -> Vec<Change> {
    let services = |host: &str| vec![format!("services/web/{host}")];
    let origin = |host: &str| StepOrigin {
        time: 1_800_000_000,
        trust: StepTrust::Proven,
        services: services(host),
    };
    let hook = HookFacts {
        keys: vec!["/secrets".into()],
        source_keys: vec!["/secrets/t".into()],
        file: "file".into(),
        confirmed: 2,
        has_held: true,
        failed_step: "verify".into(),
        output: "refused\n".into(),
        ..HookFacts::default()
    };
    let step = |seen, host: &str, step| Change::Step {
        group: group(),
        host: host.into(),
        instance: Some(9),
        origin: Some(origin(host)),
        request: Request {
            seen,
            at_once: 1,
            recursive: true,
            step,
            hook: Some(hook.clone()),
        },
    };
    let ask = |view| RolloutStep::Ask {
        view,
        condition: Condition::Working,
        is_retry: false,
        is_overdue: false,
    };
    let drain = |seen, host: &str, reason| Change::Drain {
        host: host.into(),
        cause: Cause::Operator,
        reason,
        seen,
        services: Some(services(host)),
    };
    let (good, bad, reason) = (
        || view(5, "good"),
        || view(7, "bad"),
        || String::from("why"),
    );
    let failed = RolloutStep::Failed {
        view: bad(),
        phase: Phase::Failed,
        reason: reason(),
        is_new: false,
    };
    let unable = RolloutStep::Unable {
        view: bad(),
        reason: reason(),
    };
    vec![
        step(1, "a", ask(good())),
        Change::Probe(group()),
        step(3, "a", RolloutStep::Applied { view: good() }),
        step(4, "b", unable),
        step(5, "a", failed),
        step(6, "b", ask(bad())),
        Change::Reboot(RebootRequest {
            host: "b".into(),
            reason: Some(reason()),
            seen: 7,
            is_overdue: true,
            origin: origin("b"),
        }),
        drain(8, "c", Some(reason())),
        drain(9, "c", None),
        Change::Return {
            host: "c".into(),
            seen: 10,
        },
        drain(11, "d", Some(reason())),
        Change::NoteServices {
            host: "d".into(),
            services: services("d2"),
        },
        Change::ReleaseHost {
            host: "d".into(),
            seen: 13,
        },
    ]
}

#[test]
fn changes_and_records_of_the_rule_keep_their_bytes() {
    let mut lines = RECORDED
        .lines()
        .map(|line| HEXLOWER.decode(line.as_bytes()).expect("hex"));
    let mut state = Records::default();

    for (change, revision) in list_changes().into_iter().zip(2..) {
        let body = lines.next().expect("an entry");
        assert!((1..body.len()).all(|end| decode_record_change(&body[1..end]).is_err()));
        assert_eq!(decode_record_change(&body[1..]).expect("valid"), change);
        state
            .apply_ruled(&change, &|_| Vec::new())
            .expect("applied");
        assert!(
            state.revision == revision && change.needs_version_5(),
            "{change:?}"
        );
    }

    let mut image = Vec::new();
    put_records(&mut image, &state);
    assert_eq!(records(&mut Reader::new(&image)).expect("valid"), state);
    assert_eq!(Vec::from_iter(lines), [image]);
}

fn group() -> Group {
    Group {
        api: Api::V2,
        key: "/app".to_owned(),
        hook: "app".to_owned(),
    }
}

fn view(index: u64, state: &str) -> View {
    View {
        index,
        state: state.to_owned(),
        content: state.to_owned(),
    }
}
