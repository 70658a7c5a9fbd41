//! The types that make up a plan: its steps, and the units to enable, start or stop.

use crate::accounts::Owner;
use crate::check::{KeyHolder, MODE, Verb};

/// An external command, such as useradd(8), that is run to apply a cloud-config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The program, followed by its arguments.
    pub words: Vec<String>,
    /// The command's standard input. It is never printed, because it may contain a password hash.
    pub input: String,
}

impl Command {
    /// Creates a command from a program name followed by its arguments. The command's standard
    /// input is empty.
    pub fn new<W: Into<String>>(words: impl IntoIterator<Item = W>) -> Self {
        Self {
            words: words.into_iter().map(Into::into).collect(),
            input: String::new(),
        }
    }

    /// Returns the unit that this command acts on, if it is a systemctl command.
    pub fn unit(&self) -> Option<&str> {
        let (program, words) = self.words.split_first()?;
        let unit = words.last().filter(|word| word.contains('.'))?;
        (program == "systemctl").then_some(unit)
    }

    /// Returns whether this systemctl command has the verb `verb`.
    pub(crate) fn has_verb(&self, verb: Verb) -> bool {
        self.words
            .get(1)
            .is_some_and(|word| word == verb.systemctl_word())
    }
}

/// A file that applying the cloud-config creates or replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// The absolute path on the host, without any `--root` directory prepended.
    pub path: String,
    /// The bytes to write. Any base64 or gzip `encoding` has already been decoded.
    pub content: Vec<u8>,
    /// The Unix permission bits, such as `0o644`.
    pub mode: u32,
    /// The file's owner; `None` for the user who runs the program.
    pub owner: Option<Owner>,
    /// The unit or daemon to reload or restart if the file changes.
    pub notify: Notify,
}

/// The unit or daemon affected by a change of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notify {
    /// The file needs no reload or restart. An example is `/etc/hosts`.
    Nothing,
    /// The file is a drop-in that changes no running unit, so systemd only needs a `daemon-reload`.
    Reload,
    /// The file is a unit file or drop-in of the named unit, so systemd needs a `daemon-reload`.
    UnitFile(String),
    /// The named service reads the file at startup. No `daemon-reload` is needed.
    Service(String),
    /// The file configures systemd-networkd, which is restarted after a `daemon-reload`.
    Networkd,
}

/// A single change to the host. All steps run before any unit is enabled, started or stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Set the host name, unless the host already has this name.
    Hostname(String),
    /// Run a command such as useradd(8), and wait for it to finish.
    Run(Command),
    /// Add SSH keys to a user's `authorized_keys`.
    Keys(KeyHolder),
    /// Write a file, unless it is already up to date.
    Write(File),
    /// Remove a file if it exists.
    Remove {
        /// The file's absolute path. If it names a symbolic link, only the link is removed.
        path: String,
        /// The unit or daemon to reload or restart if the file existed.
        notify: Notify,
    },
    /// Mask a unit: link its unit file to `/dev/null`.
    Mask {
        /// The path of the unit file, which becomes the link.
        path: String,
        /// The unit name to pass to systemctl, such as `etcd.service`.
        unit: String,
    },
    /// Unmask a unit: remove its unit file if it is a link to `/dev/null` or empty.
    Unmask {
        /// The path of the unit file. It is below `/run`, because only units with `runtime: true`
        /// are unmasked.
        path: String,
        /// The unit name to pass to systemctl, such as `etcd.service`.
        unit: String,
    },
}

impl Step {
    /// Returns whether the step writes the file at `path`.
    pub(crate) fn writes(&self, path: &str) -> bool {
        matches!(self, Self::Write(file) if file.path == path)
    }

    /// Returns the unit or daemon that is affected if this step changes a file.
    pub fn notify(&self) -> Option<Notify> {
        match self {
            Self::Write(File { notify, .. }) | Self::Remove { notify, .. } => Some(notify.clone()),
            Self::Mask { unit, .. } | Self::Unmask { unit, .. } => {
                Some(Notify::UnitFile(unit.clone()))
            }
            Self::Hostname(_) | Self::Run(_) | Self::Keys(_) => None,
        }
    }
}

/// A unit to start, stop or restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The unit's name including its suffix, such as `etcd.service`.
    pub unit: String,
    /// The unit's `command` from the cloud-config, such as `start`. With `None`, the unit is
    /// restarted only if it is running and its files changed.
    pub verb: Option<Verb>,
}

/// A planned run of `systemctl enable`. It is skipped if the unit is already enabled and its files
/// are unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enable {
    /// The unit name to pass to systemctl, such as `etcd.service`.
    pub unit: String,
    /// Whether the unit is enabled only until the next boot.
    pub runtime: bool,
}

/// A unit that a document given by hand starts, and that the next boot must start too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Autostart {
    pub unit: String,
    /// Whether the unit is known to be no one-time job. Otherwise, only its own `[Install]` section can show that.
    pub is_daemon: bool,
}

/// The work needed to apply a document. `steps` run first, followed by the commands that
/// [`super::remaining_commands`] derives from `enables` and `services`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The changes to files, users and the host name, in execution order.
    pub steps: Vec<Step>,
    /// The units to enable after the steps have run.
    pub enables: Vec<Enable>,
    /// The units to start, stop or restart, in the order of the document.
    pub services: Vec<Service>,
    /// The units to enable if the host does not start them at boot yet.
    pub autostarts: Vec<Autostart>,
}

impl Plan {
    /// Returns the file that the plan leaves at `path`.
    pub(crate) fn find_write(&self, path: &str) -> Option<&File> {
        let step = self.steps.iter().rfind(|step| step.writes(path))?;
        let Step::Write(file) = step else {
            return None;
        };
        Some(file)
    }

    /// Returns whether a step masks the unit `name`.
    pub(crate) fn masks(&self, name: &str) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step, Step::Mask { unit, .. } if unit == name))
    }

    /// Adds a step that writes a file with mode 0644.
    pub(crate) fn write(&mut self, path: String, content: impl Into<Vec<u8>>, notify: Notify) {
        self.steps.push(Step::Write(File {
            path,
            content: content.into(),
            mode: MODE,
            owner: None,
            notify,
        }));
    }

    pub(super) fn remove(&mut self, path: String, notify: Notify) {
        self.steps.push(Step::Remove { path, notify });
    }

    /// Adds `unit` to the units that the plan enables permanently, replacing any earlier entry for
    /// that unit.
    pub(crate) fn enable(&mut self, unit: &str) {
        self.enables.retain(|enable| enable.unit != unit);
        self.enables.push(Enable {
            unit: unit.to_owned(),
            runtime: false,
        });
    }

    /// Plans to restart `unit` if it is running and the cloud-config changes the unit's files. Does
    /// nothing if `services` already has an entry for the unit, for example from `coreos.units`.
    pub(super) fn restart_if_changed(&mut self, unit: &str) {
        self.queue_unless_listed(String::from(unit), None);
    }

    /// Queues the systemctl command `verb` for `unit`, unless the unit is already queued, for
    /// example because `coreos.units` lists it.
    pub(super) fn queue_unless_listed(&mut self, unit: String, verb: Option<Verb>) {
        if !self.services.iter().any(|service| service.unit == unit) {
            self.services.push(Service { unit, verb });
        }
    }
}
