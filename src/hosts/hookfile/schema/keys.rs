//! The table of hook settings (YAML keys), shared by hook files, cloud-configs, the help and the man page.
//!
//! Each setting has one row here, and one field in `Hook` or `Template`.

use HookKind::{Any, Events, State};
use Shape::{
    Choice, Command, Group, Mode, Number, OptionalGroup, Switch, Templates, Text, Texts, Variables,
};

/// The `HOOK_SCHEMA` of the oldest supported hosts. The row of a setting that they lack has a higher one.
pub(crate) const SCHEMA_MIN: u32 = 4;

/// The description of one setting in a hook file.
#[derive(Clone, Copy, Debug)]
pub struct HookKey {
    pub name: &'static str,
    pub shape: Shape,
    /// The setting's default value, or an example if it has no default.
    pub value: &'static str,
    /// Whether `value` is the default rather than an example.
    pub is_default: bool,
    /// The help text, including the unit of the value.
    pub help: &'static str,
    /// The kind of hook (event, state or both) that accepts this setting.
    pub of: HookKind,
    /// Whether only a hook with `templates` or `files` accepts this setting.
    pub needs_files: bool,
    /// The first `HOOK_SCHEMA` whose hosts know the setting.
    pub schema: u32,
}

/// The type of a setting's value. It guides the conversion from a cloud-config (YAML 1.1) to a hook file (YAML 1.2).
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    Text,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A string or a list of strings.
    Texts,
    Switch,
    Number,
    /// Permissions of a file, in octal.
    Mode,
    /// A command, given as a list of arguments or as a shell command line.
    Command,
    /// A mapping from arbitrary names to strings.
    Variables,
    /// A nested mapping. Holds the name and shape of each allowed setting.
    Group(&'static [(&'static str, Shape)]),
    /// Such a mapping, or `false`.
    OptionalGroup(&'static [(&'static str, Shape)]),
    /// A list of mappings with the settings in [`TEMPLATE_ITEM_KEYS`] and [`FILE_ITEM_KEYS`].
    Templates,
}

/// The kinds of hook to which a setting can apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookKind {
    /// Both event hooks and state hooks.
    Any,
    /// A hook that runs its command for each change.
    Events,
    /// A hook with `reload`, `restart`, `templates` or `once`, which keeps files or a service in sync with the keys.
    State,
}

/// The top-level settings of a hook, in display order. `key` is required, and one of [`ACTIONS`] unless the hook has files.
#[rustfmt::skip]
pub const HOOK_KEYS: &[HookKey] = &[
    example(Any, "key", Texts, "/services", "Key to watch (required). In a state hook it may be a list, whose first key names \
        the rollout."),
    default(Any, "api", Choice(&["v2", "v3"]), "v2", "Keyspace of the key: v2 or v3. A v3 key need not begin with a slash."),
    example(Any, "reload", Texts, "haproxy", "Unit, or list of units, to reload once for a batch of changes, in place of \
        command. This makes the hook a state hook. A unit that has failed or cannot reload is restarted, and a stopped one stays \
        stopped."),
    example(Any, "restart", Texts, "memcached", "Unit, or list of units, to restart, with the same rules as reload."),
    example(Any, "command", Command, "[reload, --now]", "Command to run: a list of words, or a script for /bin/sh, which stops at its first failure if it has several lines (required \
        without reload, restart or templates)."),
    default(Any, "recursive", Switch, "false", "Also watch all keys below the key (default in a state hook: true)."),
    example(Any, "user", Text, "www-data", "User to run the command as, with all its groups (default: the user who runs the \
        hooks)."),
    example(Any, "environment", Variables, "{SITE: a}", "Additional environment variables."),
    default(Any, "timeout", Number, "300", "Timeout for the command, in seconds or with a unit."),
    example(Any, "on-failure", Choice(&["continue", "stop", "rollback"]), "continue", "Action after the last failed attempt: continue; stop the hook until its \
        file changes or the service restarts; or, with templates, rollback to the last files that passed (default with files: \
        rollback)."),
    default(Any, "show-output", Choice(&["root", "readers", "none"]), "root", "Users who see the output of a failed step, or of an event hook's \
        command, on other hosts: root, readers (of the hook's keys) or none."),
    default(Any, "strict", Switch, "true", "Refuse a type mistake in a template, such as arithmetic on the text of a key, and \
        a recognized mistake in the hook, such as template braces in a command. \
        A converted resource of confd is strict only with this setting."),
    default(Events, "debounce", Number, "0", "Time without further changes of a key before its latest change is handled, in \
        milliseconds or with a unit (0 = handle every change)."),
    default(Events, "initial", Switch, "false", "At start, run the command for every existing key (action get)."),
    default(Events, "json", Switch, "false", "Write the event to the command's stdin, as JSON."),
    example(Events, "retry", Number, "2", "Number of retries of a failed command (default: 5, or 0 with on-failure). Without \
        on-failure, the hook then stays failing until the command succeeds for that key."),
    default(Events, "concurrency", Number, "1", "Number of commands that may run at once; changes of one key stay in order."),
    example(State, "templates", Templates, "[{source: app.conf, dest: /etc/app.conf}]", "Files to render from the keys; the \
        command runs once if any file has changed."),
    example(State, "files", Templates, "[{copy: /services/key, dest: /etc/app.key}]", "Paths that the hook owns: templates, \
        copies, directories, links and absent paths. Whatever needs templates works with files too."),
    default(State, "prune", Switch, "false", "Remove the paths that the hook has created and no longer names, also when the \
        hook itself is removed.").with_files(),
    example(State, "retire-command", Command, "[nginx, -s, reload]", "Command that runs when the hook is removed, after its \
        files are gone. All hosts may run it at once (default: the reload that the command implies).").with_files(),
    example(State, "prepare", Command, "[/srv/app/fetch, v1.3.0]", "Idempotent command that runs before any file changes, when \
        it is new on the host or its text has changed. A rollback does not reverse it."),
    example(State, "after", Texts, "[tls]", "Hooks that must have passed with a change before this hook begins to apply it."),
    example(State, "vars", Texts, "[/services/vars.yml]", "Keys of the hook that hold YAML or JSON documents, whose top-level \
        names become variables of the templates. A later document overrides an earlier one. A key with ${host}, the name of \
        the host, may be missing.").with_files(),
    example(State, "check", Command, "[nginx, -t]", "Command that must pass first, with all new files in place. If it fails, the old \
        files are restored and the command does not run."),
    default(State, "drift", Choice(&["restore", "report"]), "restore", "Action when another program changes a rendered file: restore it and run the \
        command, or only report the edit and leave it until the rendered file changes.").with_files(),
    default(State, "once", Switch, "false", "Run the command once for a batch of changes, without the ETCD_WATCH_ variables."),
    example(State, "verify", Command, "[app, --ping]", "Command that must pass after the command; it is repeated for up to \
        verify-timeout."),
    example(State, "verify-timeout", Number, "15", "Time for verify to pass, and for the services to be announced again, in \
        seconds or with a unit (default: timeout if that is set, or else 30)."),
    example(State, "healthy-for", Number, "10", "Time for which verify must keep passing, in seconds or with a unit (default: \
        0; in a turn, 10 until one host has passed with the same files)."),
    example(State, "canary-healthy-for", Number, "2m", "In a hook that takes turns, the time for which the first host must stay \
        healthy, in place of healthy-for.").since(6),
    example(State, "rollout", OptionalGroup(ROLLOUT_KEYS), "{at-once: 1}", "Take turns with the hosts whose hooks have the same name and \
        key: at most at-once of them are changing or broken; false for no turns. Keys with a TTL or a lease wait for a turn only \
        with expiring-keys: true (default if the hook restarts a unit or has verify: one host at a time)."),
    example(State, "services", Texts, "[web]", "Services that a turn affects, each by its unit or by the NAME in \
        /services/NAME; [] for none (default: the units that the hook reloads or restarts, or else all that the host announces)."),
    example(State, "min-healthy", Number, "majority", "In a hook that takes turns, the instances of each service that a turn or a reboot must \
        leave healthy: a number, or majority (default: 1)."),
    default(State, "withdraw", Switch, "true", "Withdraw the services named in services before the command, and announce them \
        again after verify has passed."),
    default(State, "follower", Switch, "true", "Be a subscriber: make turns, drains and reboots wait until this hook has applied \
        the announcements that it watches."),
    default(State, "wait", Group(WAIT_KEYS), "{min: 1, max: 10}", "Time without further changes before the hook acts (min), and \
        the longest delay after a change (max), in seconds or with a unit. With the default times, the hook acts at once on an apply, an undo, \
        a write with --wait, an expiring key, and a new value of the only key that it reads."),
];

/// The settings that say what a hook does after a change. They exclude each other.
pub(super) const ACTIONS: [&str; 3] = ["reload", "restart", "command"];

const ROLLOUT_KEYS: &[(&str, Shape)] = &[(AT_ONCE, Number), (EXPIRING_KEYS, Switch)];
pub(super) const AT_ONCE: &str = "at-once";
pub(super) const EXPIRING_KEYS: &str = "expiring-keys";

pub(super) const WAIT_KEYS: &[(&str, Shape)] = &[("min", Number), ("max", Number)];

/// The settings of each item in `templates`. An item needs `dest`, and one of `source`, `inline` and `source-key`.
#[rustfmt::skip]
pub const TEMPLATE_ITEM_KEYS: &[HookKey] = &[
    example(State, "source", Text, "app.conf", "Path of the template, absolute or relative to the directory of the hooks."),
    example(State, "inline", Text, "\"{{ get('/motd') }}\"", "Text of the template, instead of source."),
    example(State, "source-key", Text, "/services/app.conf", "One of the hook's keys whose value is the template, instead of \
        source. Whoever may write it controls the file, and can read all keys of the hook."),
    default(State, "syntax", Choice(&["jinja", "ansible"]), "jinja", "Dialect of the template: jinja, or ansible for Ansible's whitespace rules, its \
        #jinja2: header and its way of printing values."),
    example(State, "dest", Text, "/etc/app.conf", "Path of the file to write (required)."),
    example(State, "mode", Mode, "\"0644\"", "Permissions of the file (default: unchanged; for a new file 0644, or 0600 with a secret)."),
    example(State, "owner", Text, "root:adm", "Owner and group of the file (default: unchanged, or the user who runs the hooks \
        for a new file)."),
    example(State, "check", Command, "[app, --check, \"{{path}}\"]", "Command that checks the new file, at {{path}}, before it \
        replaces the old one. Without {{path}}, it runs with all new files in place."),
    example(State, "check-dir", Text, "/run/app", "Directory of {{path}}, for a service that watches the directory of dest \
        (default: that of dest)."),
    default(State, "create-dirs", Switch, "false", "Create the missing directories of dest and check-dir, with mode 0755."),
];

/// The settings that select the kind of an item in `files` that is not a template.
#[rustfmt::skip]
pub const FILE_ITEM_KEYS: &[HookKey] = &[
    example(State, "copy", Text, "/services/key", "One of the hook's keys, whose bytes are written to dest unchanged. Takes \
        mode, owner, check, check-dir and create-dirs."),
    example(State, "copy-dir", Text, "/services/www", "Prefix whose keys are copied to files below dest. Takes mode (of the \
        files), owner and create-dirs."),
    example(State, "directory", Switch, "true", "Make dest a directory. Takes mode, owner and create-dirs."),
    example(State, "link", Text, "../available/app", "Make dest a symbolic link to this path. Takes create-dirs."),
    example(State, "absent", Switch, "true", "Remove dest. A directory is never removed with its contents."),
];

impl HookKey {
    const fn since(self, schema: u32) -> Self {
        Self { schema, ..self }
    }

    const fn with_files(self) -> Self {
        Self {
            needs_files: true,
            ..self
        }
    }
}

pub(super) fn names(keys: &[HookKey]) -> Vec<&'static str> {
    keys.iter().map(|key| key.name).collect()
}

/// Describes a setting that has no default, with an example value for the help.
const fn example(
    of: HookKind,
    name: &'static str,
    shape: Shape,
    value: &'static str,
    help: &'static str,
) -> HookKey {
    HookKey {
        name,
        shape,
        value,
        is_default: false,
        help,
        of,
        needs_files: false,
        schema: SCHEMA_MIN,
    }
}

/// Describes a setting that has a default value.
const fn default(
    of: HookKind,
    name: &'static str,
    shape: Shape,
    value: &'static str,
    help: &'static str,
) -> HookKey {
    HookKey {
        is_default: true,
        ..example(of, name, shape, value, help)
    }
}
