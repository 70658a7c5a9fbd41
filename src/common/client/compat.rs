//! Released trait implementations of the client that it no longer needs.

use crate::watch::Watch;

impl Drop for Watch {
    /// Its task ends when its field is dropped.
    fn drop(&mut self) {}
}
