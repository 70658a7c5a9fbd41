//! The connection policy of a command: its retries, its timeouts and its default endpoint.
//!
//! Each row in a table of commands names one of the functions here, so a new command cannot omit the decision.

use clap::ArgMatches;

/// Returns the policy of a command, given its own arguments.
pub(crate) type ChoosePolicy = fn(&ArgMatches) -> Policy;

/// The connection settings that depend on the command.
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    /// Whether the command sends requests. Other commands also work with a broken client configuration.
    pub(crate) uses_cluster: bool,
    /// Whether the command runs until it is stopped, so that `--total-timeout` does not apply.
    pub(crate) is_endless: bool,
    /// Whether the client retries requests during an outage. Hooks and announcers have retry loops of their own.
    pub(crate) is_patient: bool,
    /// Whether the command reloads its password and certificate, which it may outlast.
    pub(crate) reloads_credentials: bool,
    /// Whether the command acts for the host on which it runs, so that a site in the working directory is irrelevant.
    pub(crate) acts_for_host: bool,
    pub(crate) socket: SocketUse,
}

/// The place of the local daemon's unix socket among the default endpoints.
#[derive(Clone, Copy)]
pub(crate) enum SocketUse {
    /// The command uses only the TCP port.
    Never,
    /// The command prefers the socket if it exists.
    IfPresent,
    /// The command runs as a service, which may start before the daemon has created the socket.
    Expected,
}

const REQUEST: Policy = Policy {
    uses_cluster: true,
    is_endless: false,
    is_patient: false,
    reloads_credentials: false,
    acts_for_host: false,
    socket: SocketUse::IfPresent,
};

const SERVICE: Policy = Policy {
    reloads_credentials: true,
    acts_for_host: true,
    socket: SocketUse::Expected,
    ..REQUEST
};

/// Returns the policy of a command that sends a few requests and ends.
pub(crate) fn request(_: &ArgMatches) -> Policy {
    REQUEST
}

/// Returns the policy of a command that needs no client configuration.
pub(crate) fn offline(_: &ArgMatches) -> Policy {
    Policy {
        uses_cluster: false,
        ..REQUEST
    }
}

/// Returns the policy of a command that changes the fleet by requests that are safe to repeat.
pub(crate) fn patient(_: &ArgMatches) -> Policy {
    Policy {
        is_patient: true,
        ..REQUEST
    }
}

/// Returns the policy of a command that may run for longer than its credentials are valid.
pub(crate) fn long_lived(_: &ArgMatches) -> Policy {
    Policy {
        reloads_credentials: true,
        ..REQUEST
    }
}

pub(crate) fn watch(_: &ArgMatches) -> Policy {
    Policy {
        is_endless: true,
        ..REQUEST
    }
}

pub(crate) fn console(matches: &ArgMatches) -> Policy {
    Policy {
        is_endless: true,
        ..long_lived(matches)
    }
}

pub(crate) fn lock(_: &ArgMatches) -> Policy {
    Policy {
        is_endless: true,
        is_patient: true,
        reloads_credentials: true,
        ..REQUEST
    }
}

pub(crate) fn announce(_: &ArgMatches) -> Policy {
    Policy {
        is_endless: true,
        ..SERVICE
    }
}

pub(crate) fn reboot(matches: &ArgMatches) -> Policy {
    let manages_lock =
        matches.get_flag("status") || matches.contains_id("max") || matches.contains_id("host");
    Policy {
        is_patient: true,
        acts_for_host: !manages_lock,
        ..SERVICE
    }
}

/// Returns the policy of `bench`, which avoids the socket because it measures the TCP port.
pub(crate) fn bench(_: &ArgMatches) -> Policy {
    Policy {
        socket: SocketUse::Never,
        ..REQUEST
    }
}

pub(crate) fn status(matches: &ArgMatches) -> Policy {
    Policy {
        is_endless: matches.get_flag("watch"),
        ..REQUEST
    }
}

pub(crate) fn hook(matches: &ArgMatches) -> Policy {
    Policy {
        uses_cluster: matches!(matches.subcommand_name(), Some("run" | "check" | "write")),
        ..SERVICE
    }
}

pub(crate) fn host(matches: &ArgMatches) -> Policy {
    Policy {
        is_patient: matches!(matches.subcommand_name(), Some("drain" | "resume")),
        ..REQUEST
    }
}

pub(crate) fn site(matches: &ArgMatches) -> Policy {
    Policy {
        uses_cluster: matches.subcommand_name() == Some("diff"),
        ..REQUEST
    }
}

pub(crate) fn snapshot(matches: &ArgMatches) -> Policy {
    Policy {
        uses_cluster: matches.subcommand_name() == Some("save"),
        ..REQUEST
    }
}

pub(crate) fn lease(matches: &ArgMatches) -> Policy {
    Policy {
        reloads_credentials: matches.subcommand_name() == Some("keep-alive"),
        ..REQUEST
    }
}
