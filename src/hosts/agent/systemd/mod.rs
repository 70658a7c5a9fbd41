//! The agent's access to systemd. The state of units and jobs comes only from systemd's D-Bus socket.
//!
//! - `bus` exchanges messages on that socket.
//! - `properties` reads the values in a response.
//! - `unit` interprets the properties of a unit.
//! - `query` asks for units and jobs.
//! - `watch` keeps the responses until systemd signals a change.
//! - `control` runs `systemctl`, for actions.

mod bus;
mod control;
mod properties;
mod query;
mod unit;
mod watch;

pub(crate) use self::bus::BusError;
pub(crate) use self::control::{reload_daemon, run_systemctl};
pub(crate) use self::query::{Job, list_jobs};
pub(crate) use self::unit::{Activity, UnitState};
pub(crate) use self::watch::UnitWatch;
