//! The global flags that have another name in etcd's program. Both names are always accepted.

use std::cell::Cell;
use std::fmt;

use clap::Arg;

thread_local! {
    /// Whether this thread runs one of etcd's commands.
    static IS_ETCD_COMMAND: Cell<bool> = const { Cell::new(false) };
}

/// The two names of a flag. Messages display the one that fits the running command.
#[derive(Clone, Copy)]
pub(super) struct FlagName {
    own: &'static str,
    etcd: &'static str,
}

pub(super) const PEERS: FlagName = FlagName::new("peers", "endpoints");
pub(super) const CA_FILE: FlagName = FlagName::new("ca-file", "cacert");
pub(super) const CERT_FILE: FlagName = FlagName::new("cert-file", "cert");
pub(super) const KEY_FILE: FlagName = FlagName::new("key-file", "key");
pub(super) const USERNAME: FlagName = FlagName::new("username", "user");
pub(super) const TOTAL_TIMEOUT: FlagName = FlagName::new("total-timeout", "command-timeout");

impl FlagName {
    const fn new(own: &'static str, etcd: &'static str) -> Self {
        Self { own, etcd }
    }
}

impl fmt::Display for FlagName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if IS_ETCD_COMMAND.get() {
            self.etcd
        } else {
            self.own
        };
        write!(formatter, "--{name}")
    }
}

/// Selects the names for the messages of the command that is about to run.
pub(crate) fn select(is_etcd_command: bool) {
    IS_ETCD_COMMAND.set(is_etcd_command);
}

/// Gives a flag its second name, if it has one. The help and the parser's errors use the preferred one.
pub(super) fn add_alias(flag: Arg, prefers_etcd: bool) -> Arg {
    match find(flag.get_id().as_str()) {
        Some(name) if prefers_etcd => flag.long(name.etcd).visible_alias(name.own),
        Some(name) => flag.visible_alias(name.etcd),
        None => flag,
    }
}

/// Returns the name of any global flag for a message.
pub(crate) fn display(id: &str) -> String {
    find(id).map_or_else(|| format!("--{id}"), |name| name.to_string())
}

fn find(id: &str) -> Option<FlagName> {
    let all = [PEERS, CA_FILE, CERT_FILE, KEY_FILE, USERNAME, TOTAL_TIMEOUT];
    all.into_iter().find(|name| name.own == id)
}
