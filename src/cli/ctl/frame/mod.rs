//! Shared infrastructure of the commands: global flags, client configuration, the cluster session, terminal output
//! and exit codes. This folder has no command.

pub(super) mod aliases;
pub(super) mod args;
pub(super) mod client_config;
pub(super) mod dash;
pub(super) mod exit_code;
pub(super) mod flag_name;
pub(super) mod global;
pub(super) mod hook_directories;
pub(super) mod host_access;
pub(super) mod mode;
pub(super) mod notation;
pub(super) mod number;
pub(super) mod open_cluster;
pub(super) mod output_file;
pub(super) mod policy;
pub(super) mod secret_write;
pub(super) mod session;
pub(super) mod site_names;
pub(super) mod terminal;
