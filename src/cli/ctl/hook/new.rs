//! `etcdctl hook new`: creates a commented example hook file.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use serde_json::json;

use oxetcd_base::api::Api;
use oxetcd_system::host::client_name::adapt_help;
use oxetcd_template::quote::is_name;

use super::{api_option, create_directory, host_hooks, other_etcd, read_api};
use crate::frame::args;
use crate::frame::mode::Mode;
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions};

/// The content of the example hook file that `etcdctl hook new` creates. `NAME` stands for the
/// hook's name.
const TEXT: &str = r#"# The hook NAME: keeps a file in line with the keys below /config/NAME, and restarts NAME.service when it has changed.
#
#   etcdctl hook check NAME         renders the template from the current keys, and reports errors
#   etcdctl hook run --once NAME    shows how the file would change
#   systemctl enable --now etcd-hooks
#
# All keys of this file: man etcd-hooks

# The key to watch, with all keys below it.
key: /config/NAME
# With this line, the key is one of the v3 API; without it, one of v2.
# api: v3

templates:
  - dest: /etc/NAME.conf
    # Or `source: NAME.conf.j2`, a file beside this one.
    inline: |
      # Written by etcd's hook NAME; changes are overwritten.
      port = {{ get('/config/NAME/port', 8080) }}

# Restarted once after a file has changed, unless it is stopped. Or use `reload`, or any `command`.
restart: NAME.service

# Repeated after the restart until it passes, for up to 30 s. If it does not, the last good file returns, and
# the other members and workers keep theirs. A request is a better test: curl -fs localhost:8080/health
verify: [systemctl, is-active, --quiet, "NAME.service"]

# To run a command for each change instead, keep only `key` and `api`; the change is in its environment:
# recursive: true
# command: [/usr/local/bin/changed]     # ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE
"#;

/// The file that the example writes.
const DEST: &str = "/etc/NAME.conf";

pub(crate) fn command() -> Command {
    Command::new("new")
        .about("Create a hook file from a commented example.")
        .after_help("Example: etcdctl hook new proxy")
        .args([
            args::required("name", "NAME", "Name of the hook."),
            args::switch("print", "Print the file instead of writing it."),
            api_option("Keyspace that the hook watches (default: that of etcdctl get, or v3 on an etcd that has only that).")
                .hide_default_value(true),
        ])
}

/// Writes an example hook file for the user to edit.
pub(crate) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    directory: &Path,
) -> Result<(), Exit> {
    let name = args::text(matches, "name").unwrap_or_default();
    if !is_name(name) {
        let message =
            format!("hook new: {name:?} is not a valid name, expected letters, digits, -, _ and .");
        return Err(Exit::usage(message));
    }

    let other_etcd = other_etcd::find_anonymously(global.mode, matches);
    let mut text = adapt_help(TEXT).replace("NAME", name);

    let is_default = matches.value_source("api") == Some(ValueSource::DefaultValue);
    let expects_v3 = global.mode == Mode::Etcd || other_etcd.is_some_and(|server| !server.has_v2);
    if read_api(matches) == Api::V3 || is_default && expects_v3 {
        text = text.replace("# api: v3", "api: v3");
    }
    if matches.get_flag("print") {
        return Ok(output::print(&text)?);
    }

    let path = directory.join(format!("{name}.yaml"));
    let failed = |error: io::Error| {
        let mut message = format!("cannot write {}: {error}", path.display());
        if error.kind() == ErrorKind::PermissionDenied {
            message.push_str("; run this as root, or name a directory of your own with --dir");
        }
        Exit::usage(message)
    };

    if !path.exists() {
        host_hooks::check_example(directory, name, Path::new(&DEST.replace("NAME", name)))?;
    }

    create_directory(directory).map_err(failed)?;
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o644)
        .open(&path)
        .map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)?;

    let json = json!({ "file": path });
    let text = format!("{}\n", path.display());
    global.output.print_result(&text, &json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_file_is_valid_and_safe() {
        let hook = oxetcd_hookfile::schema::file::parse(&TEXT.replace("NAME", "proxy"))
            .expect("it is valid");
        assert!(hook.is_by_state());
        assert!(hook.has_dest(Path::new(&DEST.replace("NAME", "proxy"))));
        assert_eq!(
            oxetcd_hookfile::loaded_units::list_named_units(&hook),
            ["proxy.service"]
        );
        assert!(hook.rolls_back() && hook.takes_turns());
        assert!(hook.list_warnings().is_empty());
    }
}
