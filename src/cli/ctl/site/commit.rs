//! Compares a site with its git commit, and that commit with the one that was applied last.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::ArgMatches;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_fleet::site::Assignments;
use oxetcd_fleet::site_names::{COMMIT_LABEL, DIRTY_MARK, split_commit};
use oxetcd_site::git::{Difference, DifferenceKind, GitError, Relation, Repository};
use oxetcd_site::plan::Action;
use oxetcd_site::{Check, Compiled, load};

use super::clients::ClientCheck;
use super::comparison::Comparison;
use super::input::LoadedSite;
use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::wait::progress::print_progress;

/// A site's directory in a git repository.
pub(super) struct Checkout {
    repository: Repository,
    directory: PathBuf,
    /// The checked-out commit, or `None` before the first one.
    commit: Option<String>,
    differences: Vec<Difference>,
    /// The files elsewhere in the repository to which the site's links lead.
    link_targets: Vec<PathBuf>,
    is_dirty: bool,
}

/// Reads a site, and compares its files with the commit of `checkout`.
pub(super) fn read_checked(
    site_file: &Path,
    checkout: Option<&mut Checkout>,
    matches: &ArgMatches,
) -> Result<LoadedSite, Exit> {
    let sources = load(site_file)?;

    // Check the checkout first, because the compiler would report only the consequences of a missing file.
    let mut warnings = Vec::new();
    if let Some(checkout) = checkout {
        let differences = checkout.list_differences(sources.list_read_files())?;
        (checkout.is_dirty, warnings) = sources.check_checkout(&differences)?;
    }

    let mut site = LoadedSite::read(&sources, matches)?;
    site.compiled.warnings.extend(warnings);
    site.clients = ClientCheck::read(site_file, &site.compiled.header)?;
    Ok(site)
}

impl Checkout {
    /// Asks git about the directory of a site. Returns `None` outside a repository.
    pub(super) fn read(site_file: &Path) -> Result<Option<Self>, GitError> {
        // Leave the report of an unreadable directory to the loader.
        let Ok(directory) = site_file.with_file_name(".").canonicalize() else {
            return Ok(None);
        };
        let Some(repository) = Repository::find(&directory) else {
            return Ok(None);
        };

        Ok(Some(Self {
            differences: repository.compare(std::slice::from_ref(&directory))?,
            commit: repository.read_head()?,
            repository,
            directory,
            link_targets: Vec::new(),
            is_dirty: false,
        }))
    }

    /// Returns the differences from the commit, by their paths in the site's directory. A link among the site's
    /// `files` has the differences of its target.
    fn list_differences<'f>(
        &mut self,
        files: impl Iterator<Item = &'f String>,
    ) -> Result<Vec<(String, DifferenceKind)>, GitError> {
        let mut listed = Vec::new();
        for Difference { path, kind } in &self.differences {
            // A difference above the site's directory covers all of it.
            let below = path.strip_prefix(&self.directory).unwrap_or(Path::new(""));
            listed.push((below.to_string_lossy().into_owned(), kind.clone()));
        }

        let (mut links, mut targets) = (Vec::new(), Vec::new());
        for file in files {
            let path = self.directory.join(file);
            if path.is_symlink()
                && let Ok(target) = path.canonicalize()
                && target.starts_with(self.repository.root())
            {
                links.push(file);
                targets.push(target);
            }
        }
        if targets.is_empty() {
            return Ok(listed);
        }

        for Difference { path, kind } in self.repository.compare(&targets)? {
            for (link, target) in links.iter().zip(&targets) {
                if target.starts_with(&path) {
                    listed.push(((*link).clone(), kind.clone()));
                }
            }
        }
        self.link_targets = targets;
        Ok(listed)
    }

    /// Returns `message` with the commit as its last line.
    pub(super) fn append_to(&self, message: &str) -> String {
        let Some(commit) = &self.commit else {
            return message.to_owned();
        };

        let mark = if self.is_dirty { DIRTY_MARK } else { "" };
        let text = format!("{}\n{COMMIT_LABEL}{commit}{mark}", message.trim_end());
        text.trim_start().to_owned()
    }

    /// Says in the plan if this checkout is older than the applied commit.
    pub(super) async fn annotate_plan(
        &self,
        session: &Session,
        site: &Compiled,
        comparison: &mut Comparison,
    ) {
        if comparison.is_empty() {
            return;
        }

        // Ignore errors, because a plan needs no history. Before a write, `check_history` reports them.
        let Ok(Some(applied)) = fetch_applied(session, site).await else {
            return;
        };
        if matches!(self.repository.relate(&applied), Ok(Relation::Newer)) {
            let note = format!("this checkout is older than the applied commit {applied:.12}");
            comparison.plan.notes.push(note);
        }
    }

    /// Fails if the plan would take back changes of the applied commit that this checkout has never had.
    pub(super) async fn check_divergence(
        &self,
        session: &Session,
        site: &Compiled,
    ) -> Result<(), Exit> {
        let Some(applied) = fetch_applied(session, site).await? else {
            return Ok(());
        };

        let mut paths = self.link_targets.clone();
        paths.push(self.directory.clone());
        let remedy = match self.repository.relate(&applied)? {
            Relation::Diverged if !self.repository.has_changes_of(&applied, &paths)? => {
                "merge that commit"
            }
            // A shallow clone also lacks the commits from which it descends.
            Relation::Unknown if !self.repository.is_shallow()? => {
                "run git fetch, and merge that commit"
            }
            Relation::Contained
            | Relation::Diverged
            | Relation::Disconnected
            | Relation::Newer
            | Relation::Unknown => return Ok(()),
        };

        let message = format!(
            "this branch does not contain the applied commit {applied:.12}, so the plan would take its changes back; \
             {remedy}, or pass --allow-older"
        );
        match site.report(Check::DivergedBranch, 1, message) {
            Some(error) => Err(vec![error].into()),
            None => Ok(()),
        }
    }

    /// Fails if the applied commit suggests that this is the wrong checkout, unless a flag allows that.
    pub(super) async fn check_history(
        &self,
        session: &Session,
        site: &Compiled,
        comparison: &Comparison,
        matches: &ArgMatches,
    ) -> Result<(), Exit> {
        let Some(applied) = fetch_applied(session, site).await? else {
            return Ok(());
        };

        match self.repository.relate(&applied)? {
            Relation::Contained | Relation::Diverged => Ok(()),
            Relation::Newer | Relation::Disconnected if matches.get_flag("allow-older") => Ok(()),
            Relation::Newer => Err(Exit::refused(format!(
                "commit {:.12} is older than the applied commit {applied:.12}, so nothing was changed; \
                 update your checkout, or pass --allow-older",
                self.commit.as_deref().unwrap_or_default()
            ))),
            Relation::Disconnected => {
                let note = format!(
                    "etcdctl: note: this shallow clone lacks the history of the applied commit {applied:.12}, and may be older"
                );
                print_progress(session, &note);
                Ok(())
            }
            Relation::Unknown => {
                let leaving = list_leaving(site, comparison);
                if !leaving.is_empty() && !matches.get_flag("allow-unrelated") {
                    return Err(Exit::refused(format!(
                        "this repository lacks the applied commit {applied:.12}, and the plan takes {} off all present hosts, \
                         so nothing was changed; check that this is the site's repository, and run git fetch (with \
                         --unshallow in a shallow clone), or pass --allow-unrelated",
                        join_names(leaving)
                    )));
                }

                if !matches.get_flag("allow-older") && self.repository.is_shallow()? {
                    let note = format!(
                        "etcdctl: note: this shallow clone lacks the applied commit {applied:.12}, and may be older"
                    );
                    print_progress(session, &note);
                }
                Ok(())
            }
        }
    }
}

impl From<GitError> for Exit {
    fn from(error: GitError) -> Self {
        Self::usage(to_safe_line(error.to_string().as_bytes()))
    }
}

/// Lists the services that the plan removes from a host, and that stay on none of their present hosts.
fn list_leaving<'c>(site: &Compiled, comparison: &'c Comparison) -> BTreeSet<&'c str> {
    let key = layout::assignments_key(&site.header.name);
    let stored = comparison.stored.keys.get(&key);
    let present = stored
        .and_then(|json| Assignments::parse(json))
        .unwrap_or_default();

    let mut leaving = BTreeSet::new();
    for change in &comparison.plan.changes {
        if change.effect.action == Action::Remove {
            leaving.insert(change.service.as_str());
        }
    }
    for (target, before) in &present.targets {
        if let Some(after) = site.assignments.targets.get(target) {
            for staying in before.services.intersection(&after.services) {
                leaving.remove(staying.as_str());
            }
        }
    }
    leaving
}

async fn fetch_applied(session: &Session, site: &Compiled) -> Result<Option<String>, Exit> {
    let query = HistoryQuery {
        key: Some(format!("{}/{}", layout::SITES_PREFIX, site.header.name)),
        api: Some(Api::V2),
        ..HistoryQuery::default()
    };
    let changes = session.client.fetch_history(&query).await?.changes;
    Ok(find_applied(&changes).map(str::to_owned))
}

/// Returns the last recorded commit that was not undone. `changes` are sorted newest first.
fn find_applied(changes: &[HistoryEntry]) -> Option<&str> {
    let mut undone = BTreeSet::new();

    for change in changes {
        if undone.contains(&change.id) {
            continue;
        }
        undone.extend(change.undoes);
        if let (_, Some(commit)) = split_commit(change) {
            return Some(commit.trim_end_matches(DIRTY_MARK));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(id: u64, commit: &str) -> HistoryEntry {
        HistoryEntry {
            id,
            file: Some("site:live".to_owned()),
            message: Some(format!("Deploy\nCommit: {commit}")),
            ..HistoryEntry::default()
        }
    }

    fn undo(id: u64, undone: u64) -> HistoryEntry {
        HistoryEntry {
            id,
            undoes: Some(undone),
            ..HistoryEntry::default()
        }
    }

    #[test]
    fn an_undone_commit_is_not_the_applied_one() {
        for (changes, expected) in [
            (vec![apply(2, "bb+dirty"), apply(1, "aa")], Some("bb")),
            (vec![undo(3, 2), apply(2, "bb"), apply(1, "aa")], Some("aa")),
            (vec![undo(4, 3), undo(3, 2), apply(2, "bb")], Some("bb")),
            (vec![apply(1, "--help")], None),
        ] {
            assert_eq!(find_applied(&changes), expected);
        }
    }
}
