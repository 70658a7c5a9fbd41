//! Resolves the users and paths of a state hook into a *plan*: the settings with which the hook
//! runs on this host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use oxetcd_hookfile::copies::list_implied_directories;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::path_item::{PathItem, PathKind};
use oxetcd_hookfile::schema::probe::Probe;
use oxetcd_hookfile::schema::script::to_shell_text;
use oxetcd_hookfile::schema::settings::{OnDrift, VarsKey};
use oxetcd_hookfile::schema::site::DEFAULT_HEALTH_TIMEOUT;
use oxetcd_hookfile::schema::template::{Check, Template, TemplateText};
use oxetcd_rollout::host::Options;
use oxetcd_rollout::host::evidence::Limits;
use oxetcd_system::host::atomic_file::Owner;
use oxetcd_template::engine::Variables;
use oxetcd_template::host::HostVariable;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::Tree;

use super::resolver::Resolver;
use super::secrecy_cache::SecrecyCache;
use super::turn_refusal::TurnRefusal;
use super::units::{UnitFiles, UnitTurn};
use crate::hook::output::directory::resolve;
use crate::hook::output::{self, WriteError};
use crate::hook::process::command::CommandSpec;
use crate::hook::process::user::{self, UserError};

/// The file name extension of the empty marker file that `hook retry` creates to request another
/// attempt.
pub(crate) const RETRY: &str = "retry";

pub(crate) const BALANCER_WARNING: &str = "it follows announced services and takes turns for expiring keys, so a balancer would \
    send requests to a stopped backend until its turn; remove `expiring-keys` from `rollout`";

/// The `verify-timeout` of a hook that sets neither that nor `timeout`.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// The resolved settings of a hook that acts on the current state of its keys.
#[derive(Clone, Debug)]
pub struct StatePlan {
    pub name: String,
    /// The first key in the hook's `key` setting. The hook's state file records this key.
    pub subject: Subject,
    /// The watched key that identifies the hook's rollout. It is normally `subject`.
    ///
    /// If the hook's previous definition (`previous`) has `rollout`, this is that definition's key.
    /// Hosts then apply the new definition in their existing rollout, even if the hook now watches
    /// another key.
    pub(crate) rollout_subject: Subject,
    /// The plan for the last definition of this hook that succeeded, kept for a rollback. Set only
    /// if the definition has changed since that success.
    pub(crate) previous: Option<Arc<StatePlan>>,
    /// Whether this hook was started because its definition was added or edited in the cluster's
    /// keys.
    ///
    /// Such a hook starts on all hosts at the same time. If it sets `rollout`, even its first run
    /// must therefore wait for a turn.
    pub(in crate::hook) is_from_change: bool,
    /// Whether the plan leaves out the owners of its paths, because `prepare` has yet to create one.
    pub(in crate::hook) lacks_owner: bool,
    /// The watched keys other than `subject`, sorted.
    pub(crate) more_keys: Vec<String>,
    /// The templates, followed by the other items of `files`.
    pub(crate) files: Vec<FilePlan>,
    /// The position of each destination in `files`. A rollback has an earlier `hook`, but keeps these.
    positions: Arc<BTreeMap<PathBuf, usize>>,
    /// The hook's command, with its user, environment and timeout. These three settings also apply
    /// to the hook's `check` commands.
    ///
    /// If the hook has no command, the command line (`spec.words`) is empty.
    pub(crate) spec: Arc<CommandSpec>,
    /// The health check that must pass after the hook's command.
    pub verify: Option<CommandSpec>,
    /// The health check of a site's service, which runs in this process in place of `verify`.
    pub(crate) probe: Option<Probe>,
    /// Whether the hook stops running after a failure (`on-failure: stop`).
    pub(crate) stops: bool,
    /// Whether the hook restores its last good files after a failure.
    pub(crate) rolls_back: bool,
    /// The number of hosts that may apply a change concurrently, or `None` if the hook takes no turns.
    pub at_once: Option<u32>,
    pub(crate) turn_refusal: TurnRefusal,
    /// The keys at which the rollout was halted when the hook started, once the hook has asked for them.
    pub(crate) halted_state: Arc<OnceLock<Option<String>>>,
    /// Whether this is the version that last passed, and its untried edit has a file on a tmpfs.
    pub(crate) has_volatile_successor: bool,
    /// Whether the guards differ from the hook's own, because they include those of `previous`.
    pub(crate) has_inherited_guards: bool,
    pub(crate) hook: Arc<Hook>,
    /// The directory that contains the hook file.
    pub(crate) directory: PathBuf,
    pub(crate) state: PathBuf,
    /// The environment variables that templates can read with `env()`.
    pub(crate) variables: Variables,
    pub(crate) host: HostVariable,
    pub(crate) secrecy: Arc<SecrecyCache>,
    pub(crate) resolver: Resolver,
    pub(crate) unit_files: UnitFiles,
    /// The decisions about the units in `reload` or `restart`. Only the plan for one turn has them.
    pub(crate) unit_turn: Option<Arc<UnitTurn>>,
}

/// The resolved settings of one item of `templates` or `files`.
#[derive(Clone, Debug)]
pub(crate) struct FilePlan {
    pub(crate) source: FileSource,
    pub(crate) dest: PathBuf,
    pub(crate) mode: Option<u32>,
    pub(crate) owner: Owner,
    pub(crate) check: Option<Check>,
    pub(crate) check_dir: Option<PathBuf>,
    pub(crate) creates_dirs: bool,
}

/// The setting that determines what is at an item's destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FileSource {
    Template(TemplateText),
    Other(PathKind),
}

impl StatePlan {
    /// Creates the plan of a hook. Relative template paths are resolved against `directory`, and `state` is the state file.
    ///
    /// # Errors
    ///
    /// [`UserError`] if the user of the command, or the owner of a file, does not exist on this host.
    pub(in crate::hook) fn new(
        name: &str,
        hook: &Hook,
        spec: CommandSpec,
        directory: &Path,
        state: PathBuf,
    ) -> Result<Self, UserError> {
        let files = hook
            .templates
            .iter()
            .map(|template| FilePlan::new(template, directory))
            .chain(hook.paths.iter().map(FilePlan::from_item));
        let mut variables: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        variables.extend(hook.environment.iter().cloned());
        let probe = hook.site.as_ref().map(|site| site.probe.clone());

        Ok(Self {
            name: String::from(name),
            subject: hook.subject(),
            rollout_subject: hook.subject(),
            previous: None,
            is_from_change: false,
            lacks_owner: false,
            more_keys: hook.more_keys.clone(),
            host: HostVariable::default(),
            secrecy: Arc::default(),
            resolver: Resolver::default(),
            unit_files: UnitFiles::default(),
            unit_turn: None,
            files: files.collect::<Result<_, _>>()?,
            positions: Arc::new(hook.positions.clone()),
            verify: hook.verify.as_ref().map(|words| CommandSpec {
                timeout: Some(choose_verify_timeout(hook, spec.timeout)),
                ..spec.with_command_of(hook, words)
            }),
            probe: probe.filter(|probe| hook.verify == Some(probe.to_words())),
            spec: Arc::new(spec),
            stops: hook.stops,
            rolls_back: hook.rolls_back(),
            at_once: hook.at_once(),
            turn_refusal: TurnRefusal::default(),
            has_volatile_successor: false,
            halted_state: Arc::default(),
            has_inherited_guards: false,
            hook: Arc::new(hook.clone()),
            directory: directory.to_owned(),
            state,
            variables: Arc::new(variables),
        })
    }

    /// Returns a watch target (API, key and recursion) for each of the hook's keys.
    pub(crate) fn subjects(&self) -> Vec<Subject> {
        self.subject.with_keys(&self.more_keys)
    }

    /// Returns the keys in the hook's `vars` setting, which hold template variables. A later key overrides an earlier one.
    pub(crate) fn vars(&self) -> &[VarsKey] {
        &self.hook.files.vars
    }

    pub(crate) fn list_keys(&self) -> Vec<String> {
        let subjects = self.subjects().into_iter();
        subjects.map(|subject| subject.key).collect()
    }

    pub fn has_templates(&self) -> bool {
        !self.files.is_empty() || self.prunes()
    }

    /// Returns whether the hook is a site's service. A site declares more than a hand-written hook,
    /// so the host can do more for it. Hand-written hooks keep their released behaviour.
    pub(crate) fn is_service(&self) -> bool {
        self.hook.site.is_some()
    }

    pub(crate) fn prunes(&self) -> bool {
        self.hook.prunes
    }

    /// Returns the owner of each item, in the order of `files`.
    pub(crate) fn list_owners(&self) -> Vec<Owner> {
        self.files.iter().map(|file| file.owner).collect()
    }

    /// Returns the item that has `dest` as its destination, or in its copied tree.
    pub(crate) fn find_item(&self, dest: &Path) -> Option<&FilePlan> {
        self.find_exact_item(dest).or_else(|| {
            let outer = dest
                .ancestors()
                .filter_map(|above| self.positions.get(above).copied());
            let trees = outer.filter(|&position| self.files[position].is_tree());
            trees.min().map(|position| &self.files[position])
        })
    }

    /// Returns the item that has `dest` as its destination.
    pub(crate) fn find_exact_item(&self, dest: &Path) -> Option<&FilePlan> {
        self.files.get(*self.positions.get(dest)?)
    }

    /// Returns whether the hook has `verify`, rolls back or takes turns.
    pub(crate) fn is_guarded(&self) -> bool {
        self.verify.is_some() || self.rolls_back || self.at_once.is_some()
    }

    /// Returns whether an announcer that adds or removes a service instance waits for this hook to
    /// apply that change. A load balancer's hook is the typical example.
    pub(crate) fn is_follower(&self) -> bool {
        !self.hook.takes_turns_for_expiring_keys() && self.hook.turn.may_follow
    }

    /// Returns the names in the hook's `services` setting. Returns an empty list if the hook takes
    /// no turns.
    pub fn named_services(&self) -> &[String] {
        match &self.hook.turn.services {
            Some(names) if self.at_once.is_some() => names,
            Some(_) | None => &[],
        }
    }

    /// Returns the names in the hook's `services` setting that should already exist on this host.
    pub fn list_expected_services(&self) -> Vec<String> {
        self.hook.list_expected_services()
    }

    /// Returns whether the hook keeps its services unannounced during a change, until `verify` has passed.
    pub(crate) fn withholds(&self) -> bool {
        let withdraws = match &self.unit_turn {
            Some(turn) => turn.withdraws,
            None => self.hook.turn.withdraws,
        };
        withdraws && !self.named_services().is_empty()
    }

    /// Returns whether the planned turn interrupts the units of a site's service.
    pub(crate) fn restarts_units(&self) -> bool {
        let withdraws = self.unit_turn.as_ref().is_some_and(|turn| turn.withdraws);
        withdraws && !self.hook.site_units().is_empty()
    }

    /// Returns the timeout for `verify` to pass and for the services to be announced again.
    pub(crate) fn verify_timeout(&self) -> Duration {
        choose_verify_timeout(&self.hook, self.spec.timeout)
    }

    /// Returns the time for which a turn may lose contact with the cluster. A service without a health
    /// check gets the default `health-timeout`, because the limit of its commands is minutes long.
    pub(crate) fn contact_timeout(&self) -> Duration {
        if self.verify.is_some() {
            self.verify_timeout()
        } else {
            DEFAULT_HEALTH_TIMEOUT
        }
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits {
            command: self.spec.timeout.unwrap_or_default(),
            verify: self.verify_timeout(),
        }
    }

    pub(crate) fn set_limits(&mut self, limits: Limits) {
        Arc::make_mut(&mut self.spec).timeout = Some(limits.command);
        Arc::make_mut(&mut self.hook).turn.verify_timeout = Some(limits.verify);
        if let Some(verify) = &mut self.verify {
            verify.timeout = Some(limits.verify);
        }
    }

    pub(crate) fn options(&self) -> Options {
        Options {
            at_once: self.at_once,
            recursive: self.rollout_subject.recursive,
        }
    }

    /// Returns the digest by which the hook's rollout identifies the keys in `tree`.
    pub(crate) fn to_state(&self, tree: &Tree) -> String {
        if self.hook.paths.iter().any(|item| item.source().is_some()) {
            tree.to_exact_state()
        } else {
            tree.to_state()
        }
    }

    /// Returns whether the hook file on disk still matches this plan.
    pub(crate) fn is_file_current(&self) -> bool {
        let found = HookDirectory::open(&self.directory).and_then(|hooks| hooks.read(&self.name));
        found.is_ok_and(|hook| hook == *self.hook)
    }

    /// Returns whether the hook watches a key under `/services`, where announcers write by default.
    pub(crate) fn follows_services(&self) -> bool {
        let mut keys = self.more_keys.iter().chain([&self.subject.key]);
        keys.any(|key| key.trim_start_matches('/').split('/').next() == Some("services"))
    }

    /// Returns the path of `NAME.good`, which stores the last good files for a rollback.
    pub(crate) fn good_path(&self) -> PathBuf {
        self.state.with_extension("good")
    }

    /// Returns the path of the marker file that `hook retry` creates to request a retry.
    pub(crate) fn retry_path(&self) -> PathBuf {
        self.state.with_extension(RETRY)
    }

    /// Returns whether the hook has `drift: report`, and so does not overwrite external edits.
    pub(crate) fn leaves_edits(&self) -> bool {
        self.hook.files.drift == OnDrift::Report
    }

    /// Returns the hook's `check` command, which runs once all new files are at their destinations.
    pub(crate) fn hook_check(&self) -> Option<CommandSpec> {
        Some(self.to_spec(self.hook.files.check.as_ref()?))
    }

    /// Returns the command for `prepare` or `check`. In a site, a failure also ends a script of one line.
    pub(crate) fn to_spec(&self, words: &[String]) -> CommandSpec {
        let mut spec = self.spec.with_command_of(&self.hook, words);
        spec.stops_at_failure |= self.is_service() && to_shell_text(words).is_some();
        spec
    }

    /// Returns the command for a file's `check`, with `path` in place of `{{path}}`.
    pub(crate) fn to_file_check(&self, check: &Check, path: &Path) -> CommandSpec {
        CommandSpec {
            stops_at_failure: check.is_script_of(&self.hook),
            ..self
                .spec
                .with_words(&check.command(&path.to_string_lossy()))
        }
    }

    /// Lists the files whose `check` lacks `{{path}}`, and so runs with the new files in place.
    pub(crate) fn list_checked_in_place(&self) -> impl Iterator<Item = (&Path, &Check)> {
        self.files.iter().filter_map(|file| {
            let check = file.check.as_ref().filter(|check| !check.names_path())?;
            Some((file.dest.as_path(), check))
        })
    }

    /// Returns the output paths, with symbolic links in their directories resolved.
    pub fn resolved_dests(&self) -> Vec<PathBuf> {
        self.files.iter().map(|file| resolve(&file.dest)).collect()
    }

    /// Returns whether the directory that contains `path` is itself an item of the hook.
    pub(crate) fn owns_directory_of(&self, path: &Path) -> bool {
        let item = path
            .parent()
            .and_then(|parent| self.find_exact_item(parent));
        item.is_some_and(FilePlan::is_directory)
    }

    /// Creates the missing destination directories for each template that sets `create-dirs`.
    pub(crate) fn create_directories(&self) -> Result<(), WriteError> {
        let implied = list_implied_directories(&self.hook);
        let files = self.files.iter().filter(|file| file.creates_dirs);
        files
            .flat_map(FilePlan::list_places)
            .filter(|place| !self.owns_directory_of(place))
            .filter(|place| {
                place
                    .parent()
                    .is_none_or(|parent| !implied.contains(parent))
            })
            .try_for_each(|place| output::create_directory_of(&place))
    }

    /// Returns the decisions of the present turn if the unit planner takes the place of the hook's command.
    pub(crate) fn find_planner_turn(&self) -> Option<&UnitTurn> {
        self.unit_turn.as_deref().filter(|turn| !turn.runs_command)
    }
}

impl FilePlan {
    fn new(template: &Template, directory: &Path) -> Result<Self, UserError> {
        let owner = template
            .owner
            .as_deref()
            .map(user::find_owner)
            .transpose()?;
        Ok(Self {
            source: FileSource::Template(match &template.text {
                TemplateText::File(path) => TemplateText::File(directory.join(path)),
                other @ (TemplateText::Inline(_) | TemplateText::Key(_)) => other.clone(),
            }),
            dest: template.dest.clone(),
            mode: template.mode,
            owner: owner.unwrap_or_default(),
            check: template.check.clone(),
            check_dir: template.check_dir.clone(),
            creates_dirs: template.creates_dirs,
        })
    }

    fn from_item(item: &PathItem) -> Result<Self, UserError> {
        let owner = item.owner.as_deref().map(user::find_owner).transpose()?;
        Ok(Self {
            source: FileSource::Other(item.kind.clone()),
            dest: item.dest.clone(),
            mode: item.mode,
            owner: owner.unwrap_or_default(),
            check: item.check.clone(),
            check_dir: item.check_dir.clone(),
            creates_dirs: item.creates_dirs,
        })
    }

    /// Returns the path in the `source` setting, if the item has one.
    pub(crate) fn template_path(&self) -> Option<&Path> {
        match &self.source {
            FileSource::Template(TemplateText::File(path)) => Some(path),
            FileSource::Template(_) | FileSource::Other(_) => None,
        }
    }

    /// Returns whether the destination is a regular file.
    pub(crate) fn is_file(&self) -> bool {
        matches!(
            self.source,
            FileSource::Template(_) | FileSource::Other(PathKind::Copy(_))
        )
    }

    /// Returns whether the item has `copy-dir`.
    pub(crate) fn is_tree(&self) -> bool {
        matches!(self.source, FileSource::Other(PathKind::CopyDir(_)))
    }

    /// Returns whether the item has `directory` or `copy-dir`.
    pub(crate) fn is_directory(&self) -> bool {
        self.is_tree() || self.source == FileSource::Other(PathKind::Directory)
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.source == FileSource::Other(PathKind::Absent)
    }

    /// Returns the places where this file is written: a temporary path in `check_dir` (if set), and
    /// `dest`. Their parent directories must exist before the file can be written.
    pub(crate) fn list_places(&self) -> impl Iterator<Item = PathBuf> {
        let checked = self
            .check_dir
            .iter()
            .map(|directory| directory.join(output::NEW));
        checked.chain([self.dest.clone()])
    }
}

/// Returns the time that `verify` and the announcements get, given the limit of the hook's `command`.
fn choose_verify_timeout(hook: &Hook, command: Option<Duration>) -> Duration {
    // A site writes the limit of each health check, and gives a service without one that of its commands.
    let inherited = if hook.site.is_some() {
        command
    } else {
        hook.timeout
    };
    hook.turn
        .verify_timeout
        .or(inherited)
        .unwrap_or(VERIFY_TIMEOUT)
}
