//! The sample rollout of the tests, and the limit on drains. The cases that all versions share are in `rollout/tests`.

use super::*;
use crate::api::Api;
use crate::fleet::rollout::change::RECORDS_MAX;
use crate::fleet::rollout::*;

pub(crate) fn group() -> Group {
    Group {
        api: Api::V2,
        key: "/app".to_owned(),
        hook: "app".to_owned(),
    }
}

pub(crate) fn view(index: u64, state: &str) -> View {
    View {
        index,
        state: state.to_owned(),
        content: state.to_owned(),
        gap: None,
    }
}

#[test]
fn the_drains_are_bounded() {
    let mut records = Records::default();
    let drains =
        (0..RECORDS_MAX).map(|number| ((number.to_string(), Cause::Reboot), String::new()));
    records.drains.extend(drains);

    let further = Change::Drain {
        host: "a".to_owned(),
        cause: Cause::Reboot,
        reason: Some(String::new()),
        seen: records.revision,
        services: None,
    };
    assert_eq!(records.apply(&further), Err(Refusal::TooMany));
}
