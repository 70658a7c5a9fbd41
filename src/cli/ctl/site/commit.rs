//! Compares a site with its git commit, and that commit with the one that was applied last.

use std::collections::BTreeSet;
use std::path::Path;

use clap::ArgMatches;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::history::HistoryQuery;
use oxetcd_fleet::site::Assignments;
use oxetcd_site::git::{Difference, DifferenceKind, GitError, Relation};
use oxetcd_site::plan::Action;
use oxetcd_site::{Check, Compiled, load};

use super::clients::ClientCheck;
use super::comparison::Comparison;
use super::input::LoadedSite;
use crate::Exit;
use crate::change::checkout::{self, Checkout};
use crate::frame::session::Session;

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
    pub(super) fn read_site(site_file: &Path) -> Result<Option<Self>, GitError> {
        // Leave the report of an unreadable directory to the loader.
        let Ok(directory) = site_file.with_file_name(".").canonicalize() else {
            return Ok(None);
        };
        Self::read(&directory, vec![directory.clone()])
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
        self.paths.extend(targets);
        Ok(listed)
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
        comparison.plan.notes.extend(self.describe_age(&applied));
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

        let Some(message) = self.describe_divergence(&applied)? else {
            return Ok(());
        };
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

        let leaving = list_leaving(site, comparison);
        if !leaving.is_empty()
            && !matches.get_flag("allow-unrelated")
            && self.repository.relate(&applied)? == Relation::Unknown
        {
            return Err(Exit::refused(format!(
                "this repository lacks the applied commit {applied:.12}, and the plan takes {} off all present hosts, \
                 so nothing was changed; check that this is the site's repository, and run git fetch (with \
                 --unshallow in a shallow clone), or pass --allow-unrelated",
                join_names(leaving)
            )));
        }

        if matches.get_flag("allow-older") {
            return Ok(());
        }
        self.refuse_older(session, &applied)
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
    let name = &site.header.name;
    let query = HistoryQuery {
        key: Some(format!("{}/{name}", layout::SITES_PREFIX)),
        api: Some(Api::V2),
        ..HistoryQuery::default()
    };
    checkout::fetch_applied(session, query, &format!("{}{name}", layout::FILE_LABEL)).await
}
