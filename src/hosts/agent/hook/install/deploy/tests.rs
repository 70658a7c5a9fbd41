//! Applies sets of paths to a real directory, with a kill or a full disk before each disk operation.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io};

use serde_json::{Value, json};
use tempfile::TempDir;

use oxetcd_hookfile::copies::list_wanted;
use oxetcd_hookfile::schema::file::parse;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file;
use oxetcd_template::watched::tree::Tree;
use oxetcd_testing::effort::quick_or_full;

use super::stage::{prepare_commit, stage};
use crate::hook::output::fault::INJECTOR;
use crate::hook::output::fault_point;
use crate::hook::plan::HookPlan;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::backup::{clear_directories, locate_removed};
use crate::hook::record::good::FileSet;
use crate::hook::record::owned::{
    OwnedPaths, Removals, describe_present, is_restoring_undo, list_left, list_present,
};
use crate::hook::record::state_file::RenderRecord;
use crate::hook::record::unchecked::{UncheckedFiles, install_all, restore_old_files};
use crate::hook::record::undo::Undo;

/// The content and the mode of each path, relative to the host's `etc`.
type Paths = BTreeMap<PathBuf, (Content, Option<u32>)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Course {
    Passes,
    PassesCheck,
    FailsCheck,
    FailsCommand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    /// The disk is full for this number of operations, which may include those of a restart.
    FullDisk(usize),
}

/// The first case of each distinct failure.
type Failures = BTreeMap<String, String>;

struct Host {
    root: TempDir,
    hook: &'static str,
    prunes: bool,
    creates_dirs: bool,
    removals: Removals,
}

struct Random(u64);

impl Random {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        choices[usize::try_from(self.0 >> 33).expect("31 bits") % choices.len()]
    }

    fn add_path(&mut self, paths: &mut Paths, name: &Path, outside: &Path) {
        let path = match self.pick(&[
            "file",
            "file",
            "directory",
            "directory",
            "link",
            "absent",
            "none",
        ]) {
            "file" => (
                Content::File(vec![0xff, self.pick(&[0, 1, 2])].into()),
                Some(self.pick(&[0o600, 0o644])),
            ),
            "directory" if name.components().count() < 3 => {
                self.add_path(paths, &name.join("a"), outside);
                self.add_path(paths, &name.join("b"), outside);
                (Content::Directory, Some(self.pick(&[0o700, 0o755])))
            }
            "link" => (Content::Link(outside.to_owned()), None),
            "absent" => (Content::Absent, None),
            _ => return,
        };
        paths.insert(name.to_owned(), path);
    }
}

/// Returns files that contain their names. A name that ends with a slash is a directory.
fn to_paths(names: &[&str]) -> Paths {
    let paths = names.iter().map(|name| match name.strip_suffix('/') {
        Some(name) => (PathBuf::from(name), (Content::Directory, Some(0o755))),
        None => (
            PathBuf::from(name),
            (Content::File(name.as_bytes().to_vec().into()), Some(0o644)),
        ),
    });
    paths.collect()
}

/// Replaces `to` by a copy of `from`. Files are hard-linked, because none is written in place.
fn mirror(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir(to).expect("created");
    fs::set_permissions(to, from.metadata().expect("found").permissions()).expect("set");

    for entry in fs::read_dir(from).expect("listed").flatten() {
        let copy = to.join(entry.file_name());
        if entry.file_type().expect("found").is_dir() {
            mirror(&entry.path(), &copy);
        } else {
            fs::hard_link(entry.path(), copy).expect("linked");
        }
    }
}

fn save(plan: &StatePlan, record: &RenderRecord) -> io::Result<()> {
    fault_point()?;
    atomic_file::write(&plan.state, &serde_json::to_vec(record)?, 0o600).map(drop)
}

fn roll_back(plan: &StatePlan) -> Result<(), Box<dyn Error>> {
    let mut record = RenderRecord::peek(&plan.state);
    restore_old_files(plan)?;
    let good = FileSet::load(plan, &record)?;
    OwnedPaths::peek(&plan.state).create_directories(plan)?;
    good.restore()?;

    record.files.extend(good.to_digests());
    OwnedPaths::update(plan, |owned| owned.forget_reverted(&record))?;
    record.end_command();
    Ok(save(plan, &record)?)
}

impl Host {
    fn new(foreign: &[&str]) -> Self {
        // Prefer memory, where the many syncs cost nothing.
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let host = Self {
            root: root.expect("a directory"),
            hook: "app",
            prunes: true,
            creates_dirs: false,
            removals: Removals {
                cluster: Some(String::from("c1")),
                index: 5,
                ..Removals::default()
            },
        };

        for name in ["", "disk", "disk/etc", "disk/state"] {
            fs::create_dir_all(host.at(name)).expect("created");
            fs::set_permissions(host.at(name), fs::Permissions::from_mode(0o700)).expect("set");
        }
        host.plant(foreign);
        host
    }

    fn at(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn etc(&self, name: impl AsRef<Path>) -> PathBuf {
        self.at("disk/etc").join(name)
    }

    fn plant(&self, names: &[&str]) {
        for (name, (content, mode)) in to_paths(names) {
            let path = self.etc(name);
            if content == Content::Directory {
                fs::create_dir(&path).expect("created");
            } else {
                fs::write(&path, content.as_bytes()).expect("written");
            }
            fs::set_permissions(path, fs::Permissions::from_mode(mode.expect("a mode")))
                .expect("set");
        }
    }

    fn read(&self) -> Paths {
        let mut paths = Paths::new();
        let mut directories = vec![PathBuf::new()];

        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(self.etc(&directory))
                .expect("listed")
                .flatten()
            {
                let name = directory.join(entry.file_name());
                let found = entry.metadata().expect("found");
                let mode = Some(found.mode() & 0o7777);
                let path = if found.is_dir() {
                    directories.push(name.clone());
                    (Content::Directory, mode)
                } else if let Ok(target) = fs::read_link(entry.path()) {
                    (Content::Link(target), None)
                } else {
                    (
                        Content::File(fs::read(entry.path()).expect("read").into()),
                        mode,
                    )
                };
                paths.insert(name, path);
            }
        }
        paths
    }

    /// Returns a hook with an item for each topmost path. Directories are copied trees.
    fn plan(&self, paths: &Paths) -> Arc<StatePlan> {
        let mut items = Vec::new();
        for (name, (content, _)) in paths {
            if name
                .parent()
                .is_some_and(|parent| paths.contains_key(parent))
            {
                continue;
            }
            let dest = self.etc(name);
            items.push(match content {
                Content::File(_) => {
                    json!({"dest": dest, "copy": "/app/file", "create-dirs": self.creates_dirs})
                }
                Content::Directory => json!({"dest": dest, "copy-dir": "/app/tree"}),
                Content::Link(target) => json!({"dest": dest, "link": target}),
                Content::Absent => json!({"dest": dest, "absent": true}),
            });
        }

        self.plan_items(&items)
    }

    fn plan_items(&self, items: &[Value]) -> Arc<StatePlan> {
        let text = json!({"key": "/app", "files": items, "prune": self.prunes, "command": "true"});
        let hook = parse(&text.to_string()).expect("a hook");
        let state = self.at("disk/state");
        match HookPlan::new(self.hook, &hook, &state, &state) {
            Ok(HookPlan::State(plan)) => Arc::from(plan),
            _ => panic!("no state hook"),
        }
    }

    /// Runs the disk operations of a change, in the order of a hook with `on-failure: rollback`.
    fn change(&self, paths: &Paths, course: Course) -> Result<(), Box<dyn Error>> {
        let plan = self.plan(paths);
        let mut record = RenderRecord::peek(&plan.state);
        let wanted = paths.iter().rev().map(|(name, (content, mode))| Rendered {
            mode: *mode,
            ..Rendered::new(self.etc(name), content.clone())
        });
        let staged = stage(&plan, &record, wanted.collect(), &self.removals)?;
        FileSet::load(&plan, &record)?.save(&plan)?;

        let install = || UncheckedFiles::install(Arc::clone(&plan), &staged.new);
        let installed = match course {
            Course::FailsCheck => return Ok(install()?.revert()?),
            Course::PassesCheck => Some(install()?),
            Course::Passes | Course::FailsCommand => None,
        };

        prepare_commit(&plan, &staged.new, self.removals.index, installed.is_some())?;
        record.forget_replaced(&staged.digests);
        record.is_command_pending = true;
        save(&plan, &record)?;
        match installed {
            Some(installed) => installed.commit()?,
            None => install_all(Arc::clone(&plan), &staged.new)?,
        }
        drop(staged.new);
        if course == Course::FailsCommand {
            return roll_back(&plan);
        }

        FileSet::capture(&plan)?.save(&plan)?;
        record.files = staged.digests;
        record.files.retain(|dest, _| !staged.pruned.contains(dest));
        record.cluster.clone_from(&self.removals.cluster);
        record.index = self.removals.index;
        record.end_command();
        save(&plan, &record)?;
        OwnedPaths::update(&plan, |owned| owned.finish(&record))?;
        Ok(())
    }

    fn apply(&self, names: &[&str]) -> Paths {
        self.change(&to_paths(names), Course::Passes)
            .expect("applied");
        self.read()
    }

    /// Runs a change with a fault from operation `step` on. Returns false if the change has fewer
    /// operations.
    fn interrupt(&self, paths: &Paths, course: Course, fault: Fault, step: usize) -> bool {
        let count = Rc::new(Cell::new(0_usize));
        let counter = Rc::clone(&count);
        let disk = self.at("disk");
        let image = self.at("killed");
        INJECTOR.set(Some(Box::new(move || -> io::Result<()> {
            let Some(elapsed) = counter.replace(counter.get() + 1).checked_sub(step) else {
                return Ok(());
            };
            match fault {
                // Keep an image of this moment, because a killed process runs no destructor.
                Fault::Kill if elapsed == 0 => mirror(&disk, &image),
                Fault::FullDisk(length) if elapsed >= length => return Ok(()),
                Fault::Kill | Fault::FullDisk(_) => {}
            }
            Err(io::ErrorKind::StorageFull.into())
        })));

        // Ignore the errors that the fault causes. The caller checks what they leave on the disk.
        let _ = self.change(paths, course);
        let is_reached = count.get() > step;
        if is_reached {
            match fault {
                Fault::Kill => mirror(&self.at("killed"), &self.at("disk")),
                Fault::FullDisk(_) => drop(self.restart(paths, course)),
            }
        }
        INJECTOR.set(None);
        is_reached
    }

    fn restart(&self, paths: &Paths, course: Course) -> Result<(), Box<dyn Error>> {
        let plan = self.plan(paths);
        let record = RenderRecord::peek(&plan.state);
        let log = clear_directories(&plan, &record).join("; ");
        if course == Course::FailsCommand && record.is_command_pending {
            roll_back(&plan)?;
        }

        if log.contains("warning") {
            return Err(log.into());
        }
        Ok(())
    }

    /// Fails unless `action` has succeeded and left one of the `allowed` sets.
    fn require(
        &self,
        action: &str,
        result: Result<(), Box<dyn Error>>,
        allowed: &[&Paths],
    ) -> Result<(), String> {
        let root = self.root.path().display().to_string();
        result.map_err(|error| format!("{action} failed: {error}").replace(root.as_str(), ""))?;

        let found = self.read();
        let mut differences = Vec::new();
        for &expected in allowed {
            let mut names: BTreeSet<&PathBuf> = found.keys().chain(expected.keys()).collect();
            names.retain(|name| found.get(*name) != expected.get(*name));
            if names.is_empty() {
                return Ok(());
            }
            differences.push(format!("{names:?}"));
        }
        Err(format!(
            "{action} left wrong paths: {}",
            differences.join(" or ")
        ))
    }
}

fn run_seed(seed: u64, failures: &mut Failures) -> Result<(), String> {
    // Links lead to `outside`, whose files have the same names as those in the hook's directories.
    let foreign = [
        "adopted",
        "outside/",
        "outside/a",
        "outside/b",
        "shared/",
        "shared/foreign",
    ];
    let host = Host::new(&foreign);
    let mut random = Random(seed);
    let mut lengths = Random(seed);
    let mut old = to_paths(&foreign);

    for round in 0..5 {
        let mut wanted = to_paths(&[random.pick(&["adopted", "shared/"])]);
        for name in ["a", "b", "shared/a"] {
            random.add_path(&mut wanted, Path::new(name), &host.etc("outside"));
        }
        let mut new = to_paths(&foreign);
        new.extend(wanted.clone());
        new.retain(|_, (content, _)| *content != Content::Absent);

        let course = random.pick(&[
            Course::Passes,
            Course::PassesCheck,
            Course::FailsCheck,
            Course::FailsCommand,
        ]);
        let passes = matches!(course, Course::Passes | Course::PassesCheck);
        let outcome = if passes { &new } else { &old };
        let recover = || -> Result<(), String> {
            host.require(
                "the restart",
                host.restart(&wanted, course),
                &[&old, outcome],
            )?;
            host.require("the retry", host.change(&wanted, Course::Passes), &[&new])?;
            let pruned = host.change(&Paths::new(), Course::Passes);
            host.require("pruning", pruned, &[&to_paths(&foreign)])
        };

        mirror(&host.at("disk"), &host.at("before"));
        'steps: for step in 0.. {
            let length = lengths.pick(&[1, 1, 2, 7, usize::MAX]);
            for fault in [Fault::Kill, Fault::FullDisk(length)] {
                let is_reached = host.interrupt(&wanted, course, fault, step);
                if let Err(failure) = recover() {
                    let case =
                        format!("seed {seed}, round {round}, {course:?}, {fault:?} at {step}");
                    failures.entry(failure).or_insert(case);
                }

                mirror(&host.at("before"), &host.at("disk"));
                if !is_reached {
                    break 'steps;
                }
            }
        }

        host.require("the change", host.change(&wanted, course), &[outcome])?;
        if passes || random.pick(&[true, false]) {
            host.require("the retry", host.change(&wanted, Course::Passes), &[&new])?;
            old = new;
        }
    }
    Ok(())
}

#[test]
fn a_fault_at_any_step_leaves_the_old_or_the_new_set() {
    let seeds: u64 = std::env::var("OXETCD_PATH_SEEDS")
        .map_or(quick_or_full(1, 3), |text| text.parse().expect("a number"));

    let mut failures = Failures::new();
    for seed in 0..seeds {
        if let Err(failure) = run_seed(seed, &mut failures) {
            failures.insert(failure, format!("seed {seed}, without a fault"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_pruned_file_is_saved_and_foreign_paths_are_left_and_listed() {
    let host = Host::new(&["found"]);
    host.apply(&["found", "d/", "d/own"]);
    host.plant(&["d/foreign"]);
    assert_eq!(host.apply(&[]), to_paths(&["found", "d/", "d/foreign"]));

    let plan = host.plan(&Paths::new());
    let saved = locate_removed(&plan, &host.etc("d/own")).expect("a path");
    assert_eq!(fs::read_to_string(saved).expect("saved"), "d/own");
    assert_eq!(list_left(&plan.state), [host.etc("d"), host.etc("found")]);

    let absent = Paths::from([(PathBuf::from("d"), (Content::Absent, None))]);
    let error = host.change(&absent, Course::Passes).expect_err("not empty");
    assert!(error.to_string().contains("contains foreign"), "{error}");
}

#[test]
fn a_file_at_the_path_of_a_reverted_creation_is_foreign() {
    for course in [Course::FailsCheck, Course::FailsCommand] {
        let host = Host::new(&[]);
        host.change(&to_paths(&["a"]), course).expect("reverted");
        host.plant(&["a"]);
        assert_eq!(host.apply(&[]), to_paths(&["a"]), "{course:?}");
    }
}

/// Returns a host whose hook has adopted a file, a link and a directory with a file, and those paths.
fn adopt() -> (Host, Paths) {
    let host = Host::new(&["a", "d/", "d/a"]);
    symlink("a", host.etc("link")).expect("linked");
    let adopted = host.read();
    host.change(&adopted, Course::Passes).expect("adopted");
    (host, adopted)
}

fn move_everything_aside(host: &Host) {
    fs::rename(host.etc(""), host.at("aside")).expect("moved");
    fs::create_dir(host.at("disk/etc")).expect("created");
}

#[test]
fn an_adopted_path_stays_adopted_however_it_is_written_again() {
    for event in [
        "repair",
        "restart",
        "update",
        "rollback",
        "lost state",
        "old release",
        "rename",
    ] {
        let (mut host, mut paths) = adopt();
        let state = host.plan(&paths).state.clone();
        move_everything_aside(&host);

        match event {
            "restart" => host.restart(&paths, Course::Passes).expect("restarted"),
            "update" => drop(paths.insert("a".into(), (Content::File("new".into()), Some(0o644)))),
            "rollback" => host
                .change(&paths, Course::FailsCommand)
                .expect("rolled back"),
            "lost state" => fs::remove_file(state).expect("removed"),
            "old release" => {
                let record = state.with_extension("paths");
                let text = fs::read_to_string(&record).expect("read");
                fs::write(record, text.replace(r#""is_adopted":true,"#, "")).expect("written");
            }
            "rename" => host.hook = "other",
            _ => {}
        }

        host.change(&paths, Course::Passes).expect("repaired");
        assert_eq!(host.apply(&[]), paths, "{event}");
    }
}

#[test]
fn a_created_path_stays_created_while_it_is_missing() {
    let host = Host::new(&[]);
    let paths = host.apply(&["a", "d/", "d/a"]);
    move_everything_aside(&host);

    // A change ends before the repair.
    let plan = host.plan(&paths);
    let record = RenderRecord::peek(&plan.state);
    OwnedPaths::update(&plan, |owned| owned.finish(&record)).expect("finished");

    host.change(&paths, Course::Passes).expect("repaired");
    assert_eq!(host.apply(&[]), Paths::new());
}

#[test]
fn a_path_that_was_deleted_after_it_had_left_the_hook_is_created_anew() {
    let (host, paths) = adopt();
    host.apply(&[]);
    move_everything_aside(&host);

    host.change(&paths, Course::Passes).expect("created");
    assert_eq!(host.apply(&[]), Paths::new());
}

#[test]
fn a_manual_undo_restores_unless_a_created_path_stays() {
    let undo = |since| Undo {
        since,
        is_automatic: false,
    };
    let (mut host, _) = displace(Course::Passes);
    let state = host.plan(&Paths::new()).state.clone();
    assert!(is_restoring_undo(undo(5), &state, false, &[]));
    assert!(!is_restoring_undo(undo(6), &state, true, &[]));

    host.removals.undone_since = None;
    host.apply(&["added", "rewritten"]);
    assert!(is_restoring_undo(undo(5), &state, true, &[]));
    assert!(!is_restoring_undo(undo(5), &state, false, &[]));

    // No change of a rebuilt cluster has displaced anything.
    host.removals.cluster = Some(String::from("c2"));
    host.apply(&["added", "rewritten"]);
    assert!(!is_restoring_undo(undo(1), &state, true, &[]));
}

#[test]
fn each_path_that_is_not_restored_is_described_with_its_original() {
    let (mut host, _) = displace(Course::Passes);
    host.removals.undone_since = None;
    host.apply(&[]);

    let state = host.plan(&Paths::new()).state.clone();
    let leftovers = describe_present("app", &state, &list_present(&state));
    assert_eq!(leftovers.len(), 4, "{leftovers:?}");
    for name in ["linked", "removed", "rewritten"] {
        let mut leftovers = leftovers.iter();
        let leftover = leftovers.find(|leftover| Path::new(&leftover.path) == host.etc(name));
        let copy = leftover
            .and_then(|leftover| leftover.original.as_ref())
            .expect("a copy");
        assert_eq!(fs::read_to_string(copy).expect("saved"), name);
    }
}

#[test]
fn an_adopted_leftover_has_the_index_of_its_adoption() {
    let mut host = Host::new(&["a"]);
    host.apply(&["a"]);
    host.removals.index = 9;
    host.apply(&["a", "b"]);
    host.removals.index = 12;
    host.apply(&[]);

    let state = host.plan(&Paths::new()).state.clone();
    let leftovers = describe_present("app", &state, &list_present(&state));
    let indexes = Vec::from_iter(leftovers.iter().map(|leftover| leftover.index));
    assert_eq!(indexes, [Some(5)], "{leftovers:?}");
}

#[test]
fn a_restore_or_a_new_cluster_prunes_nothing_even_later() {
    for (cluster, index) in [("c2", 9), ("c1", 2)] {
        let mut host = Host::new(&[]);
        host.apply(&["d/", "d/a", "d/b"]);
        host.removals.cluster = Some(cluster.to_owned());
        host.removals.index = index;
        host.apply(&["d/", "d/b"]);

        host.removals.index = 20;
        assert_eq!(host.apply(&["d/"]), to_paths(&["d/", "d/a"]));
        host.apply(&["d/", "d/a"]);
        assert_eq!(host.apply(&["d/"]), to_paths(&["d/"]));
    }
}

#[test]
fn a_removal_waits_for_rights_and_for_other_hooks() {
    for is_partial in [true, false] {
        let mut host = Host::new(&[]);
        host.apply(&["d/", "d/a"]);
        host.removals.is_partial = is_partial;
        host.removals.is_deferred = !is_partial;
        assert_eq!(host.apply(&["d/"]), to_paths(&["d/", "d/a"]));

        host.removals = Removals::default();
        assert_eq!(host.apply(&["d/"]), to_paths(&["d/"]));
    }
}

#[test]
fn without_prune_an_undo_removes_only_what_its_change_created() {
    let mut host = Host::new(&["found"]);
    host.prunes = false;
    host.apply(&["a", "older"]);
    host.removals.index = 8;
    host.apply(&["a", "added", "found"]);

    host.removals.undone_since = Some(8);
    assert_eq!(host.apply(&["a"]), to_paths(&["a", "found", "older"]));
}

/// Returns a host on which a change has displaced three files and a link, and its earlier paths.
/// The next change is the undo.
fn displace(course: Course) -> (Host, Paths) {
    let mut host = Host::new(&["linked", "removed", "rewritten"]);
    symlink("nowhere", host.etc("link")).expect("linked");
    let before = host.read();

    for text in ["first", "second"] {
        let paths = Paths::from([
            (PathBuf::from("link"), (Content::Absent, None)),
            (PathBuf::from("linked"), (Content::Link(text.into()), None)),
            (PathBuf::from("removed"), (Content::Absent, None)),
            (
                PathBuf::from("rewritten"),
                (Content::File(text.into()), Some(0o600)),
            ),
        ]);
        host.change(&paths, course).expect("applied");
    }
    host.removals.undone_since = Some(5);
    (host, before)
}

#[test]
fn an_undo_restores_displaced_paths_despite_a_kill_at_any_step() {
    for course in [Course::Passes, Course::PassesCheck] {
        for step in 0.. {
            let (mut host, before) = displace(course);
            let displaced = host.read();
            let is_reached = host.interrupt(&Paths::new(), course, Fault::Kill, step);
            host.restart(&Paths::new(), course).expect("restarted");
            assert!([&before, &displaced].contains(&&host.read()), "{step}");
            assert_eq!(host.apply(&[]), before, "{course:?} at {step}");

            host.removals.undone_since = None;
            assert_eq!(host.apply(&[]), before, "{course:?} at {step}");
            assert!(list_left(&host.plan(&Paths::new()).state).is_empty());
            if !is_reached {
                break;
            }
        }
    }
}

#[test]
fn only_the_undo_of_the_displacing_change_restores() {
    for undone_since in [None, Some(6)] {
        let (mut host, _) = displace(Course::Passes);
        let displaced = host.read();
        host.removals.undone_since = undone_since;
        assert_eq!(host.apply(&[]), displaced);
    }
}

#[test]
fn the_undo_of_an_older_change_does_not_restore_a_path_that_a_later_change_has_left() {
    let mut host = Host::new(&["later", "undone"]);
    let mut expected = host.read();
    let rewrite = |name: &str| {
        (
            PathBuf::from(name),
            (Content::File("new".into()), Some(0o600)),
        )
    };

    for names in [&["undone"][..], &["undone", "later"], &["undone"]] {
        let paths = Paths::from_iter(names.iter().copied().map(rewrite));
        host.change(&paths, Course::Passes).expect("applied");
    }
    let mut left = host.read();
    left.remove(&PathBuf::from("undone"));
    expected.extend(left);

    host.removals.undone_since = Some(5);
    host.removals.may_have_later_changes = true;
    assert_eq!(host.apply(&[]), expected);
}

#[test]
fn a_restoration_waits_with_the_removals_and_spares_later_files() {
    let (mut host, mut expected) = displace(Course::Passes);
    let displaced = host.read();
    host.removals.is_deferred = true;
    assert_eq!(host.apply(&[]), displaced);

    host.plant(&["link"]);
    expected.extend(to_paths(&["link"]));
    fs::write(host.etc("rewritten"), "edited").expect("written");
    expected.insert(
        PathBuf::from("rewritten"),
        (Content::File("edited".into()), Some(0o600)),
    );

    host.removals.is_deferred = false;
    assert_eq!(host.apply(&[]), expected);
}

#[test]
fn a_moved_file_belongs_to_its_new_hook() {
    let mut host = Host::new(&[]);
    host.apply(&["a"]);
    host.hook = "other";
    host.apply(&["a"]);

    host.hook = "app";
    assert_eq!(host.apply(&[]), to_paths(&["a"]));
    host.hook = "other";
    assert_eq!(host.apply(&[]), Paths::new());
}

#[test]
fn a_file_that_moves_back_without_prune_is_no_leftover() {
    let mut host = Host::new(&[]);
    host.prunes = false;
    host.apply(&["a"]);
    let returning = host.plan(&to_paths(&["a"]));
    host.hook = "other";
    host.apply(&["a", "b"]);

    clear_directories(&returning, &RenderRecord::peek(&returning.state));
    let left = list_present(&host.plan(&to_paths(&["a", "b"])).state);
    assert_eq!(left, [host.etc("b")]);
}

#[test]
fn a_link_leads_no_write_or_removal_out_of_a_directory() {
    let host = Host::new(&["outside/", "outside/a"]);
    host.apply(&["d/", "d/a"]);
    fs::remove_dir_all(host.etc("d")).expect("removed");
    symlink("outside", host.etc("d")).expect("linked");

    assert!(
        host.change(&to_paths(&["d/", "d/a", "d/b"]), Course::Passes)
            .is_err()
    );
    assert_eq!(host.apply(&[]), to_paths(&["outside/", "outside/a"]));
}

#[test]
fn a_file_that_a_link_replaced_stays_saved_when_the_target_changes() {
    let host = Host::new(&["found"]);
    for target in ["first", "second"] {
        let link = Content::Link(PathBuf::from(target));
        let paths = Paths::from([(PathBuf::from("found"), (link, None))]);
        host.change(&paths, Course::Passes).expect("applied");
    }

    let saved = locate_removed(&host.plan(&Paths::new()), &host.etc("found")).expect("a path");
    assert_eq!(fs::read_to_string(saved).expect("saved"), "found");
}

#[test]
fn a_dropped_path_that_is_still_in_use_is_no_leftover() {
    let host = Host::new(&["usr/"]);
    symlink("usr", host.etc("lib")).expect("linked");
    host.apply(&["d/", "d/a", "lib/a"]);
    host.apply(&["d/a", "usr/a"]);

    let left = list_left(&host.plan(&Paths::new()).state);
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn another_name_for_the_same_file_is_no_removal() {
    let host = Host::new(&["usr/"]);
    symlink("usr", host.etc("lib")).expect("linked");
    host.apply(&["lib/a"]);

    for _ in 0..2 {
        assert!(host.apply(&["usr/a"]).contains_key(Path::new("usr/a")));
    }
}

#[test]
fn a_repair_saves_a_foreign_file_at_a_path_that_was_rolled_back() {
    let host = Host::new(&[]);
    host.apply(&["d/"]);
    let wanted = to_paths(&["a", "d/", "d/a"]);
    host.change(&wanted, Course::FailsCommand)
        .expect("rolled back");
    host.plant(&["a", "d/a"]);

    let plan = host.plan(&wanted);
    let record = RenderRecord::peek(&plan.state);
    let good = FileSet::load(&plan, &record).expect("loaded");
    good.save_displaced(&plan, &record);
    for name in ["a", "d/a"] {
        let saved = locate_removed(&plan, &host.etc(name)).expect("a path");
        assert_eq!(fs::read_to_string(saved).expect("saved"), name);
    }
}

#[test]
fn create_dirs_inside_an_own_directory_leaves_nothing_behind() {
    let host = Host::new(&[]);
    let plan = host.plan_items(&[
        json!({"dest": host.etc("d"), "directory": true}),
        json!({"dest": host.etc("d/a/b/c"), "directory": true, "create-dirs": true}),
    ]);
    let keys = Tree::new("/app", 1, None);
    let wanted = list_wanted(&plan.hook, &keys, Vec::new(), &[]).expect("listed");

    let staged = stage(&plan, &RenderRecord::default(), wanted, &host.removals).expect("staged");
    assert!(!host.etc("d").exists());
    prepare_commit(&plan, &staged.new, 5, false).expect("recorded");
    install_all(plan, &staged.new).expect("installed");

    assert_eq!(host.read(), to_paths(&["d/", "d/a/", "d/a/b/", "d/a/b/c/"]));
    assert_eq!(host.apply(&[]), Paths::new());
}

/// Returns a host with the files `d/a` and `d/sub/b` in implicit directories, and the hook's paths.
fn fill_implicit_directory() -> (Host, Paths) {
    let mut host = Host::new(&["outside/", "outside/a"]);
    host.creates_dirs = true;
    let tree = to_paths(&["d/a", "d/sub/b"]);
    host.change(&tree, Course::Passes).expect("applied");
    (host, tree)
}

fn to_leaf(content: Content) -> Paths {
    let mode = matches!(content, Content::File(_)).then_some(0o644);
    Paths::from([(PathBuf::from("d"), (content, mode))])
}

/// Kills a change at each step, and then either repeats it or goes back. Leaves it applied.
fn try_replacement(host: &Host, (earlier, old): (&Paths, &Paths), (wanted, new): (&Paths, &Paths)) {
    mirror(&host.at("disk"), &host.at("before"));
    for course in [
        Course::PassesCheck,
        Course::FailsCheck,
        Course::FailsCommand,
    ] {
        let outcome = if course == Course::PassesCheck {
            new
        } else {
            old
        };
        let mut is_reached = true;
        let mut step = 0;

        while is_reached {
            for (next, expected) in [(wanted, new), (earlier, old)] {
                is_reached = host.interrupt(wanted, course, Fault::Kill, step);
                let restarted = host.restart(wanted, course);
                let results = [
                    host.require("the restart", restarted, &[old, outcome]),
                    host.require("the next", host.change(next, Course::Passes), &[expected]),
                ];
                assert_eq!(results, [Ok(()), Ok(())], "{course:?} at {step}");
                mirror(&host.at("before"), &host.at("disk"));
            }
            step += 1;
        }
    }

    let result = host.change(wanted, Course::Passes);
    assert_eq!(host.require("the change", result, &[new]), Ok(()));
}

#[test]
fn an_implicit_directory_becomes_a_link_or_a_file_and_returns_despite_a_kill_at_any_step() {
    for content in [
        Content::Link("outside".into()),
        Content::File("text".into()),
    ] {
        let (host, tree) = fill_implicit_directory();
        fs::set_permissions(host.etc("d/sub"), fs::Permissions::from_mode(0o700)).expect("set");
        let with_tree = host.read();
        let leaf = to_leaf(content);
        let mut with_leaf = to_paths(&["outside/", "outside/a"]);
        with_leaf.extend(leaf.clone());

        try_replacement(&host, (&tree, &with_tree), (&leaf, &with_leaf));
        try_replacement(&host, (&leaf, &with_leaf), (&tree, &with_tree));
        assert_eq!(host.apply(&[]), to_paths(&["outside/", "outside/a"]));
    }
}

#[test]
fn a_directory_that_an_earlier_change_has_emptied_is_replaced() {
    let (host, _) = fill_implicit_directory();
    host.apply(&[]);
    assert_eq!(
        host.apply(&["d"]),
        to_paths(&["d", "outside/", "outside/a"])
    );
}

#[test]
fn a_directory_is_not_replaced_while_it_has_a_foreign_path() {
    for foreign in ["d/data", "d/sub/data", "d/sub/data/"] {
        let (host, _) = fill_implicit_directory();
        host.plant(&[foreign]);
        let before = host.read();
        let link = to_leaf(Content::Link("outside".into()));

        let error = host.change(&link, Course::Passes).expect_err(foreign);
        let path = foreign.trim_end_matches('/');
        let part = format!("contains {},", &path["d/".len()..]);
        assert!(error.to_string().contains(&part), "{error}");
        assert_eq!(host.read(), before);

        fs::rename(host.etc(path), host.at("moved")).expect("moved");
        host.change(&link, Course::Passes).expect("applied");
    }

    for foreign in [&["d/"][..], &["d/", "d/adopted"]] {
        let host = Host::new(foreign);
        host.apply(&foreign[1..]);
        assert!(host.change(&to_paths(&["d"]), Course::Passes).is_err());
        assert_eq!(host.read(), to_paths(foreign));
    }
}

#[test]
fn a_link_that_the_hook_has_not_created_does_not_become_a_directory() {
    let (host, tree) = fill_implicit_directory();
    fs::rename(host.etc("d"), host.etc("moved")).expect("moved");
    symlink("moved", host.etc("d")).expect("linked");
    let before = host.read();

    host.change(&tree, Course::Passes).expect("applied");
    assert_eq!(host.read(), before);
}
