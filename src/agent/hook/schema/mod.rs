//! Loads, parses and validates YAML hook definitions, from local files or from cluster keys.

pub(super) mod directory;
pub(super) mod field;
pub(super) mod file;
mod identity;
mod inputs;
pub(super) mod key_hook;
pub(super) mod keys;
pub(super) mod opt_in;
pub(super) mod path_item;
pub(super) mod settings;
pub(super) mod site;
pub(super) mod stored;
pub(super) mod template;
pub(super) mod turn;
mod warnings;
