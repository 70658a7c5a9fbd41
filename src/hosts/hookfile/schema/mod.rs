//! Loads, parses and validates YAML hook definitions, from local files or from cluster keys.

pub mod advice;
pub mod announcer;
pub mod directory;
pub mod field;
pub mod file;
pub mod health;
mod identity;
mod inputs;
pub mod json;
pub mod key_hook;
pub mod keys;
mod migrate;
pub mod misplaced;
pub mod odd_key;
pub mod opt_in;
pub mod path_item;
pub mod probe;
pub mod settings;
pub mod site;
pub mod stored;
pub mod support;
pub mod template;
pub mod turn;
pub mod unit_action;
pub mod wait;
pub mod warnings;
