//! `ETCDCTL_API=3` without the setting: etcd's form of `snapshot` or `member` runs where ours fails.

use std::ffi::OsString;

use super::dash::is_dash;
use super::global;
use super::mode::Mode;
use crate::{Exit, Parsed, Parser, execute, wants_json};

/// The commands that have a fallback. They concern no keys, so both forms act on the same data.
pub(crate) const VERBS: [&str; 2] = ["snapshot", "member"];

/// Returns the result of a command line after our form of it has ended with `own`.
pub(crate) fn retry(mode: Mode, arguments: &[OsString], own: Exit) -> Result<(), Exit> {
    let is_wanted = mode == Mode::Own
        && mode.expects_v3()
        // 5 reports the state of the cluster, after the output.
        && !matches!(own.code, 0 | 5)
        // Without a quorum, etcd's form would save a stale backup, or repeat a removal.
        && !own.is_decided_by_cluster()
        && VERBS.iter().any(|verb| arguments.iter().any(|word| word == *verb))
        && !wants_json(arguments.to_vec());
    if !is_wanted {
        return Err(own);
    }
    let Ok(Parsed {
        matches,
        is_etcd: true,
        ..
    }) = Parser::new(Mode::Etcd).parse(arguments)
    else {
        return Err(own);
    };
    if !matches
        .subcommand_name()
        .is_some_and(|name| VERBS.contains(&name))
    {
        return Err(own);
    }
    let has_format = ["write-out", "hex"]
        .iter()
        .any(|id| global::is_given(&matches, id));
    let has_run = !has_format && Parser::new(mode).try_parse(arguments).is_some();
    if has_run && may_have_used_stream(arguments, &own) {
        return Err(own);
    }

    execute(Mode::Etcd, arguments).map_err(|theirs| {
        if !has_run {
            return theirs;
        }
        // A command line that we accept keeps our exit statuses.
        let mut own = own;
        if !own.message.contains(theirs.reason()) {
            own.message += &format!("\nas a command of etcd 3: {}", theirs.reason());
        }
        own
    })
}

/// Returns whether a command that failed with `own` may have read a snapshot from stdin, or written one to stdout.
fn may_have_used_stream(arguments: &[OsString], own: &Exit) -> bool {
    arguments.iter().any(is_dash) && !own.is_connection_failure()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_retried_only_after_a_connection_failure() {
        let no_member = Exit::from(oxetcd_client::Error::NoMember(Vec::new()));
        for (file, own, is_used) in [
            ("-", Exit::usage("damaged"), true),
            ("-", Exit::refused("cut off"), true),
            ("-", Exit::unreachable("refused"), false),
            ("-", no_member, false),
            ("backup", Exit::refused("cut off"), false),
        ] {
            let arguments = ["etcdctl", "snapshot", "save", file].map(OsString::from);
            assert_eq!(may_have_used_stream(&arguments, &own), is_used, "{own:?}");
        }
    }
}
