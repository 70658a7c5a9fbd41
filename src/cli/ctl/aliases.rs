//! Commands by the names that other programs have for them.

/// (A name in other programs, the command of this one.) For misspelled names clap finds the nearest one.
const ALIASES: &[(&str, &str)] = &[
    ("add", "mk"),
    ("backup", "snapshot save"),
    ("cat", "get"),
    ("compact", "v3 compact"),
    ("compaction", "v3 compact"),
    ("create", "mk"),
    ("cp", "set"),
    ("del", "rm"),
    ("delete", "rm"),
    ("dir", "ls"),
    ("dump", "export"),
    ("elect", "v3 elect"),
    ("health", "cluster-health"),
    ("lease", "v3 lease"),
    ("list", "ls"),
    ("load", "import"),
    ("lsdir", "ls"),
    ("make", "mk"),
    ("members", "member list"),
    ("put", "set"),
    ("read", "get"),
    ("remove", "rm"),
    ("restore", "snapshot restore"),
    ("save", "export"),
    ("store", "set"),
    ("unset", "rm"),
    ("wait", "watch"),
    ("write", "set"),
];

/// The command that other programs call `name`.
pub(super) fn find(name: &str) -> Option<&'static str> {
    let found = ALIASES.iter().find(|(other, _)| *other == name);
    found.map(|(_, command)| *command)
}
