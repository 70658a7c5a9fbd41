//! The rules of `etcdctl announce`, without IO.
//!
//! [`settings`] names what users can set. [`output`] keeps the last line of a check, [`health`] turns the results of
//! checks into the health of the service, and [`claim`] decides what to do about the key.

pub(crate) mod claim;
pub(crate) mod health;
pub(crate) mod output;
pub(crate) mod settings;
