//! Authentication of a request, and the checks of its origin.

pub(super) mod audience;
pub(super) mod author;
pub(super) mod browser;
pub(super) mod caller;
pub(super) mod cors;
pub(super) mod denied;
pub(super) mod enrolled;
pub(super) mod gate;
pub(super) mod hosts;
pub(super) mod own_host;
pub(super) mod public;
pub(super) mod token;
