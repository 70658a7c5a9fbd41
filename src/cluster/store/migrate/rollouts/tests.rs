//! The limit on drains.

use super::limits::RECORDS_MAX;
use super::messages::*;
use super::*;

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
