//! The keys of a hook, for hook files, cloud-configs, the help and the man page.

use HookKind::{Any, Events, State};

/// One key of the schema, as help and man page show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDoc {
    /// The key.
    pub name: &'static str,
    /// Its default, or an example if it has none.
    pub value: &'static str,
    /// Whether `value` is the default.
    pub is_default: bool,
    /// Its description, with its unit.
    pub help: &'static str,
    /// The hooks that take it.
    pub of: HookKind,
}

/// The kind of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookKind {
    /// Any hook.
    Any,
    /// One that runs its command for each change.
    Events,
    /// One with `templates` or `once`, which keeps files or a service in line with the keys.
    State,
}

/// A key whose value is an example.
const fn example(
    of: HookKind,
    name: &'static str,
    value: &'static str,
    help: &'static str,
) -> KeyDoc {
    KeyDoc {
        name,
        value,
        is_default: false,
        help,
        of,
    }
}

/// A key with its default.
const fn default(
    of: HookKind,
    name: &'static str,
    value: &'static str,
    help: &'static str,
) -> KeyDoc {
    KeyDoc {
        is_default: true,
        ..example(of, name, value, help)
    }
}

/// All keys, in the order they are shown. The length of [`KEYS`] is a part of its public type, so later keys are only here.
pub(crate) const ALL_KEYS: [KeyDoc; KEYS.len() + 1] = {
    let help = "Keyspace of the key: v2, or v3, where a key need not begin with a slash.";
    let mut all = [default(Any, "api", "v2", help); KEYS.len() + 1];
    all.split_at_mut(KEYS.len()).0.copy_from_slice(&KEYS);
    all
};

/// The keys other than `api`, in the order they are shown. `key` is required, and `command` without `templates`.
#[rustfmt::skip]
pub const KEYS: [KeyDoc; 15] = [
    example(Any, "key", "/services", "Key to watch (required)."),
    example(Any, "command", "[reload, --now]", "Command to run: a list of words, or one line for /bin/sh -c (required without \
        templates)."),
    default(Any, "recursive", "false", "Also watch all keys below the key (default with templates or once: true)."),
    example(Any, "user", "www-data", "User to run the command as, with all its groups (default: the user who runs the hooks)."),
    example(Any, "environment", "{SITE: a}", "Additional environment variables."),
    default(Any, "timeout", "300", "Timeout for the command, in seconds."),
    default(Any, "on-failure", "continue", "Action after the last failed attempt: continue, or stop the hook until its file \
        changes or the service restarts."),
    default(Events, "debounce", "0", "Time without further changes of a key before its latest change is handled, in \
        milliseconds (0 = handle every change)."),
    default(Events, "initial", "false", "At start, run the command for every existing key (action get)."),
    default(Events, "json", "false", "Write the event to the command's stdin, as JSON."),
    default(Events, "retry", "0", "Number of times a failed command is run again."),
    default(Events, "concurrency", "1", "Number of commands that may run at once; changes of one key stay in order."),
    example(State, "templates", "[{source: app.conf, dest: /etc/app.conf}]", "Files to render from the keys; the command \
        runs once if one has changed."),
    default(State, "once", "false", "Run the command once for all changes together, without variables for each."),
    default(State, "wait", "{min: 1, max: 10}", "Time without further changes before the hook acts, and the longest time it \
        waits, in seconds."),
];

/// The keys of an item of `templates`. `dest` is required, and one of `source` and `inline`.
#[rustfmt::skip]
pub const TEMPLATE_KEYS: [KeyDoc; 6] = [
    example(State, "source", "app.conf", "Path of the template; a relative one is below the directory of the hooks."),
    example(State, "inline", "\"{{ get('/motd') }}\"", "Text of the template, instead of source."),
    example(State, "dest", "/etc/app.conf", "Path of the file to write (required)."),
    example(State, "mode", "\"0644\"", "Permissions of the file (default: those it has, or 0644)."),
    example(State, "owner", "root:adm", "Owner and group of the file (default: those it has, or the user who runs the hooks)."),
    example(State, "check", "[app, --check, \"{{path}}\"]", "Command that checks the new file, at {{path}}, before it \
        replaces the old one."),
];
