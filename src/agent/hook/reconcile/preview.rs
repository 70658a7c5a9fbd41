//! The changes that a hook would make to its files.

use std::collections::btree_map::{BTreeMap, Entry};
use std::path::PathBuf;
use std::sync::Arc;

use similar::TextDiff;

use super::output::Rendered;
use super::plan::StatePlan;
use super::prepare::{PrepareError, prepare};
use super::tree::Tree;
use crate::agent::hook::read_error::ReadError;
use crate::agent::hook::subject::{Api, Subject};
use crate::agent::hook::v3::{self, Warnings};
use crate::agent::hook::{PrintLine, listing};
use crate::client::Client;

/// The number of unchanged lines around each difference.
const CONTEXT: usize = 3;

/// A file that a hook would write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Preview {
    /// Its path.
    pub(crate) path: PathBuf,
    /// The difference to the file on disk, in the unified format; empty if there is none.
    pub(crate) diff: String,
}

/// Renders hooks from one listing for each key.
#[derive(Default)]
pub(crate) struct Previewer(BTreeMap<Subject, Arc<Tree>>);

impl Previewer {
    /// Renders the templates of a hook, and prints warnings about its keys. The outer error is that of reading the keys.
    pub(crate) async fn preview(
        &mut self,
        plan: &StatePlan,
        client: &Client,
        print: PrintLine,
    ) -> Result<Result<Vec<Preview>, Arc<PrepareError>>, ReadError> {
        let subject = &plan.subject;
        let tree = match self.0.entry(subject.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let mut warnings = Warnings::default();
                let (coverage, mut tree) = if subject.api == Api::V3 {
                    let range = v3::read(client, subject, 0).await?;
                    (
                        range.coverage,
                        Tree::from_range(subject, range, &mut warnings),
                    )
                } else {
                    let (index, node, coverage) = listing::read_tree(client, subject, 0).await?;
                    (coverage, Tree::new(&subject.key, index, node))
                };
                tree.note_cluster(client);
                for text in coverage.describe(subject).iter().chain(warnings.all()) {
                    print(Some(&plan.name), &format!("warning: {text}"));
                }
                new.insert(Arc::new(tree))
            }
        };
        let prepared = prepare(Arc::new(plan.clone()), Arc::clone(tree), Ok(())).await;
        if let Some(hold) = &prepared.hold {
            print(
                Some(&plan.name),
                &format!("warning: held: {}", hold.describe()),
            );
        }
        Ok(prepared
            .files
            .map(|files| files.into_iter().map(compare).collect()))
    }
}

fn compare(file: Rendered) -> Preview {
    let old = std::fs::read(&file.dest).unwrap_or_default();
    let old = String::from_utf8_lossy(&old).into_owned();
    let path = file.dest.display().to_string();
    let diff = TextDiff::from_lines(&old, &file.content);
    let diff = diff
        .unified_diff()
        .context_radius(CONTEXT)
        .header(&path, &path)
        .to_string();
    Preview {
        path: file.dest,
        diff,
    }
}
