//! The rules, case by case.

mod assignments;
mod backoff;
mod blame;
mod first_installs;
mod followers;
mod halts;
mod health;
pub(crate) mod key_log;
mod lost_turns;
mod minimum;
mod order;
mod outcomes;
mod pace;
mod primary;
mod queue;
mod repetition;
mod restarts;
mod results;
mod retirement;
mod roles;
pub(crate) mod samples;
mod site;
mod table;
