//! The table of checks, from which "All checks" in `docs/sites/format.md` is generated.
//!
//! Names are permanent, because `allow` has them. A new check that predicts a wrong file, a loss or a leak has the
//! severity `Harm`, so that a site which hosts already run stays valid. A check that only guesses is a `Warning`.

use super::{Row, Severity};

macro_rules! checks {
    (@allow Yes) => { true };
    (@allow No) => { false };
    ($($variant:ident $name:literal $severity:ident $allow:ident $summary:literal;)*) => {
        /// A kind of mistake in a site.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Check {
            $($variant,)*
        }

        impl Check {
            pub(super) const ALL: &[Self] = &[$(Self::$variant,)*];

            pub(super) fn to_row(self) -> Row {
                match self {
                    $(Self::$variant => Row {
                        name: $name,
                        severity: Severity::$severity,
                        can_allow: checks!(@allow $allow),
                        summary: $summary,
                    },)*
                }
            }
        }
    };
}

/// The names of checks that no longer exist, which `allow` still accepts.
pub(crate) const RETIRED_CHECKS: [&str; 1] = ["privileged-client"];

// The columns are the variant, the name, the severity, whether `allow` accepts it, and what it finds.
checks! {
    // Variables.
    AlteredNumber "altered-number" Error Yes
        "An unquoted number such as `1.10` or `0640` loses a zero, in the site file or under a name that ends in `version`.";
    DoubtfulNumber "doubtful-number" Harm Yes
        "Another variable is an unquoted number that loses a zero.";
    AlteredValue "altered-value" Harm Yes
        "YAML reads an unquoted value such as `22:22`, `+49` or `0x1F` as a number that prints differently, also inside a list or a mapping, or `#fff` as a comment.";
    TypographicQuotes "typographic-quotes" Error Yes
        "A variable's value is in typographic quotes, which become part of it.";
    EmptyVariable "empty-variable" Error Yes
        "A used variable of the site file has no value, not even `null`.";
    DoubtfulNull "doubtful-null" Warning Yes
        "A used variable of a variable file other than `defaults.yml` has no value, not even `null`.";
    ConflictingValues "conflicting-values" Error Yes
        "A used variable has two values in one file other than `defaults.yml`.";
    RepeatedName "repeated-name" Harm Yes
        "A name is repeated in a variable file, also inside a mapping. It is only a warning if the values are equal.";
    MistypedVariable "mistyped-variable" Error Yes
        "An unused variable is one typing error from a used one, or is a misplaced setting. A comment that names a misspelled variable also exempts it.";
    UnusedVariable "unused-variable" Warning Yes
        "Nothing uses a variable of the site file, or several files have the same misspelled one. A comment that names the variable also exempts it.";
    OverriddenVariable "overridden-variable" Error Yes
        "`group_vars/all` replaces a value in a group's `vars` with another.";
    RedundantVariable "redundant-variable" Warning Yes
        "`group_vars` repeats a value in a group's `vars`, or the group's own file replaces it.";
    AmbiguousVariable "ambiguous-variable" Warning Yes
        "Two groups give a host different values of a used variable, and neither group contains the other.";
    OrphanVariableFile "orphan-variable-file" Error Yes
        "No site file of the directory has the host or the group of a variable file.";
    SkippedVariableFile "skipped-variable-file" Warning Yes
        "A file in `group_vars` or `host_vars` has a name that Ansible would skip.";
    UnreadEncryptedFile "unread-encrypted-file" Error Yes
        "A variable file is encrypted, and no service has `secrets`. A comment that names its path also exempts it.";

    // Templates.
    UndefinedVariable "undefined-variable" Error No
        "A template reads a variable that has no value.";
    LoopVariable "loop-variable" Harm Yes
        "A template reads `item`, or an index, that only the loop of an Ansible task would set.";
    DoubtfulTemplate "doubtful-template" Warning Yes
        "A template probably renders something other than you mean, or than Ansible would.";
    TagInCopiedFile "tag-in-copied-file" Error Yes
        "A file without `.j2` has a tag with one of the site's variables.";
    UnopenedTag "unopened-tag" Error Yes
        "A tag lacks a brace, as in `{ version }}`.";
    Placeholder "placeholder" Warning Yes
        "`render` puts a placeholder where only the cluster has the value, or a template fails with one.";

    // Secrets.
    MissingSecret "missing-secret" Error No
        "A listed secret is neither supplied nor stored.";
    UnlistedSecret "unlisted-secret" Error No
        "A template uses a secret that its service does not list.";
    MistypedSecret "mistyped-secret" Error Yes
        "A supplied secret that no service lists is one typing error from an omitted one.";
    UnusedSecret "unused-secret" Warning Yes
        "No service on a host lists a supplied secret.";
    AlteredSecret "altered-secret" Error Yes
        "YAML would alter a supplied secret, such as `12:30`, `yes` or `abc #def` without quotes.";
    AlteredStoredSecret "altered-stored-secret" Warning Yes
        "YAML alters a supplied secret, but the cluster already has the result, or you may not read its value.";
    TagInSecret "tag-in-secret" Harm Yes
        "A secret has a tag that names another secret, and that is never evaluated.";
    SecretInUnit "secret-in-unit" Error Yes
        "A unit, a drop-in, a Quadlet file or `system.conf` has a secret, which systemd would show to other users.";
    SecretArgument "secret-argument" Harm Yes
        "A unit's command has a variable with a secret as an argument, which `ps` shows to other users.";
    AlteredEnvironmentSecret "altered-environment-secret" Error Yes
        "systemd or Podman would alter a secret in a file that one of the site's units on the host names in `EnvironmentFile=`, or in one below `/etc/default` or `/etc/sysconfig`.";
    DoubtfulEnvironmentSecret "doubtful-environment-secret" Warning Yes
        "systemd would alter a secret in a file of `NAME=value` lines, which a package's unit may read, or would remove quotes, escapes or blanks that a template may have written itself.";
    AppliedSecretFault "applied-secret-fault" Warning Yes
        "A service that the plan does not change fails `secret-in-unit` or `altered-environment-secret`.";
    EncryptedText "encrypted-text" Harm Yes
        "A file or a variable has text that ansible-vault or sops has encrypted, which hosts do not decrypt.";

    // Settings of a service.
    FoldedCommand "folded-command" Harm Yes
        "YAML joins lines of a command that look like separate commands.";
    ShellVariable "shell-variable" Error Yes
        "A command reads one of the site's variables as `$name`.";
    ValidatePlaceholder "validate-placeholder" Error Yes
        "`check` has the `%s` of Ansible's `validate`.";
    UnwrittenScript "unwritten-script" Error Yes
        "`prepare` calls a script from `files/`, which is written only afterwards.";
    MistypedUnit "mistyped-unit" Error Yes
        "A unit is one typing error from the service's unit file, its directory in `/etc` or the program of `check`. The suffix `.service` also exempts it.";
    AmbiguousHealth "ambiguous-health" Error Yes
        "`health` or `primary` is one word without a `/` at its start, and the service has a `port`.";
    ClosedDirectory "closed-directory" Error Yes
        "The `mode` of a directory lets nobody enter it.";
    UnlistedService "unlisted-service" Error Yes
        "No site file of the directory lists a service. A group with `hosts: []` may list it.";

    // Files.
    UnreadFile "unread-file" Error Yes
        "Nothing would read a file under its path, or start a unit. An entry in `files` also exempts it.";
    SkippedFile "skipped-file" Warning Yes
        "A file in `files/` has the name of a backup or a temporary file, and so is skipped.";
    CopiedLink "copied-link" Warning Yes
        "A link leads to a file in the same `files/`, and becomes a copy because the service lacks `keep-links`.";
    PaddedFileName "padded-file-name" Error Yes
        "A name in a file's path begins or ends with a space.";
    ReadOnlyPath "read-only-path" Warning Yes
        "The sandbox of the hook service cannot write a path.";
    HiddenPath "hidden-path" Harm Yes
        "A path is below a mount of `restart` or `reload`, and may be written before that mount starts.";
    KeptMode "kept-mode" Harm Yes
        "An adopted file or its directory is private on a host but not in the site, or is world-readable with a secret.";
    MergeConflict "merge-conflict" Error Yes
        "A file has the markers of a merge conflict.";
    LfsPointer "lfs-pointer" Error Yes
        "A file is only a pointer of Git LFS.";
    Utf16File "utf16-file" Error Yes
        "A file below `/etc` is UTF-16.";
    NonUtf8File "non-utf8-file" Warning Yes
        "A file that is not UTF-8 fails a check that may be wrong about it, such as `shell-syntax`.";
    ByteOrderMark "byte-order-mark" Harm Yes
        "A script or a file below `/etc` begins with a byte order mark. Any other template gets only a warning.";
    CarriageReturn "carriage-return" Harm Yes
        "A script or a file below `/etc` is copied with CRLF or CR line ends. CRLF in JSON, YAML or a file of systemd gets only a warning.";
    CronLineEnd "cron-line-end" Error Yes
        "The last line of a crontab has no line end, without which cron ignores it.";
    InvalidJson "invalid-json" Error Yes
        "A `.json` file below `/etc` is not valid JSON.";
    DoubtfulJson "doubtful-json" Warning Yes
        "A `.json` file elsewhere, or one with comments or placeholders, is not valid JSON.";
    UnrunnableScript "unrunnable-script" Error Yes
        "A script has CRLF after `#!`, or a unit's program is not executable or names no interpreter.";

    // Units.
    UnitSyntax "unit-syntax" Error Yes
        "A line of a unit is outside its sections, is not `Name=value`, or is not UTF-8.";
    IgnoredDirective "ignored-directive" Error Yes
        "A directive is misspelled, as `Restrat=` is, or is in the wrong section.";
    UnknownDirective "unknown-directive" Warning Yes
        "A directive is unknown to systemd 263, and resembles no known one.";
    InvalidDirective "invalid-directive" Error Yes
        "systemd would reject the value of a directive, such as `Restart=yes` or `After=network`.";
    ShellSyntax "shell-syntax" Error Yes
        "A unit's command has the syntax of a shell, such as `> /tmp/log`.";
    ExecStartCount "exec-start-count" Error Yes
        "A unit in `restart` or `reload` has no `ExecStart`, or several without `Type=oneshot`.";
    OneshotUnit "oneshot-unit" Error Yes
        "A unit in `restart` or `reload` has `Type=oneshot` without `RemainAfterExit`, and so is never healthy.";
    MissingHealth "missing-health" Warning Yes
        "A service has neither `port` nor `health`, and its units stay active without a process, as a wrapper around Compose does, or a target without parts.";
    MissingExecReload "missing-exec-reload" Error Yes
        "A service with `reload` and `port` has no `ExecReload`, and is no balancer.";
    RestartingReload "restarting-reload" Warning Yes
        "A change asks for the reload of a service that systemd can only restart on a host.";
    MissingInstall "missing-install" Warning Yes
        "A unit in `restart` or `reload` has no `[Install]`, and no other unit of the service starts it. An empty `[Install]` also exempts it.";
    IgnoredEnvironmentLine "ignored-environment-line" Error Yes
        "systemd would ignore a line of an `EnvironmentFile`, such as one with `export`.";
    DoubtfulEnvironmentLine "doubtful-environment-line" Harm Yes
        "systemd would misread a line of an `EnvironmentFile`, such as one with a comment, a backslash or an open quote in its value.";
    InvalidSpecifier "invalid-specifier" Error Yes
        "A unit has a `%` before a letter or a digit that is no specifier, as in `p%40ss`.";
    DoubtfulSpecifier "doubtful-specifier" Warning Yes
        "A unit has a specifier that looks like literal text, as in `(uid=%s)` or `date +%Y`, or an invalid one in `Description=` or `Documentation=`.";

    // The checkout.
    IncompleteCheckout "incomplete-checkout" Error No
        "The checkout lacks a file, a link or a submodule that the commit has and the site uses.";
    IgnoredFile "ignored-file" Harm Yes
        "Git ignores a file that the site uses, so another checkout would lack it. A site that git ignores as a whole gets only a warning.";
    MovedSubmodule "moved-submodule" Harm Yes
        "A submodule that the site uses is at another commit than the recorded one.";
    LockedFile "locked-file" Error Yes
        "A file is still encrypted by git-crypt.";
    UnconfiguredFilter "unconfigured-filter" Harm Yes
        "A file that the site uses has a git filter that this clone has not configured.";
    DivergedBranch "diverged-branch" Error Yes
        "The plan is not empty, and the checkout lacks changes of the applied commit. `--allow-older` also exempts it.";

    // The site and its cluster.
    PathConflict "path-conflict" Error No
        "A host would get a path from two services, or below something other than a directory.";
    HiddenHook "hidden-hook" Error Yes
        "A host would get a hook file with the name of one of its services, which replaces that hook.";
    AppliedHiddenHook "applied-hidden-hook" Warning Yes
        "Hosts already have a hook file that fails `hidden-hook`.";
    PortConflict "port-conflict" Error No
        "Two units on a host have the same port, or etcd uses the port.";
    InvalidBackends "invalid-backends" Error No
        "`backends()` names a service without instances or the caller itself, or the caller has `restart`.";
    UncheckedBalancer "unchecked-balancer" Warning Yes
        "A service calls `backends()` and has no `health`, so an edit with a wrong route would pass.";
    InvalidOrder "invalid-order" Error No
        "`after` names an unknown service, or services would wait for each other through `after` and `backends()`.";
    DoubtfulAddress "doubtful-address" Warning Yes
        "A host's address in the site file is also that of another host, or differs from its variable `ansible_host` or from the address that the host reports.";
    SiteSize "site-size" Error No
        "The compiled site exceeds its limit.";
    DuplicateSiteName "duplicate-site-name" Error No
        "Another site file of the directory has the same `name`.";
    ForeignKeys "foreign-keys" Error No
        "The first apply of a site would delete keys.";
    MissingHost "missing-host" Error No
        "A host has not joined the site. `--allow-missing` continues without it.";
    MissingClient "missing-client" Warning Yes
        "The cluster does not admit a client of the site file.";
    ExpiringClient "expiring-client" Warning Yes
        "The certificate of a client of the site file expires within 30 days.";
    DifferingClient "differing-client" Warning Yes
        "An enrolled client has other grants or another certificate than the site file declares, or that file names no certificate.";
    PendingV3Port "pending-v3-port" Warning Yes
        "A member's v3 address differs from `v3-port`, which only `site join` applies.";
    BlockedChange "blocked-change" Error No
        "Services would wait for each other, or a rename needs an apply of its own.";
}
