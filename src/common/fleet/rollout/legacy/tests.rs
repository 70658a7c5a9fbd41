//! The limit on drains. The cases that all versions share are in the crate `oxetcd-rollout`.

use super::*;
use crate::rollout::change::RECORDS_MAX;
use crate::rollout::*;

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
