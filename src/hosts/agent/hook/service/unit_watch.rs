//! Keeps the state of the hooks' units in their statuses, so that other hosts learn of a unit that is down.

use std::time::Duration;

use oxetcd_base::util::tick::wait_for_tick;

use crate::hook::status::notify::Notify;
use crate::systemd::{BusError, UnitWatch};

/// The interval at which systemd's signals take effect. It bounds the cost on a host with many jobs.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which a warning is judged again, because no signal marks the end of a crash loop.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after systemd has not responded.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Follows systemd's signals for as long as any hook names a unit. `has_started` is notified whenever
/// a hook starts. Never returns.
pub(super) async fn watch_units(notify: &Notify, has_started: &tokio::sync::Notify) {
    let mut watch = UnitWatch::default();
    loop {
        match update_statuses(notify, &mut watch).await {
            Ok(Survey::NoUnits) | Err(BusError::NoSystemd) => {
                watch = UnitWatch::default();
                has_started.notified().await;
            }
            Ok(survey) => tokio::select! {
                () = watch.wait_for_change() => {}
                () = has_started.notified() => {}
                () = wait_for_tick(RECHECK_INTERVAL), if survey == Survey::SomeDown => {}
            },
            Err(_) => wait_for_tick(RETRY_INTERVAL).await,
        }
        wait_for_tick(UPDATE_INTERVAL).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Survey {
    NoUnits,
    AllUp,
    SomeDown,
}

async fn update_statuses(notify: &Notify, watch: &mut UnitWatch) -> Result<Survey, BusError> {
    let mut hooks = Vec::new();
    notify.inspect(|name, status| {
        if status.units.need_watch() {
            hooks.push((name.to_owned(), status.units.clone()));
        }
    });

    let mut survey = Survey::NoUnits;
    for (name, units) in hooks {
        let warnings = units.list_down(watch).await?;
        survey = survey.max(if warnings.is_empty() {
            Survey::AllUp
        } else {
            Survey::SomeDown
        });

        // The hook may have been edited or removed in the meantime.
        if notify.holds(&name, |status| {
            status.units == units && status.down_units != warnings
        }) {
            notify.update(&name, |status| status.down_units = warnings);
        }
    }
    Ok(survey)
}
