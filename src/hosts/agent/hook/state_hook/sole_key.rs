//! Recognizes a new value of a hook's *sole key*: the only key that its last rendering has asked for.
//! Such a hook has no further write to wait for.
//!
//! The new value may make a template ask for more keys. So the hook renders it *on trial*, and discards
//! the result unless that rendering has the same sole key.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use oxetcd_hookfile::schema::path_item::PathKind;
use oxetcd_hookfile::schema::template::TemplateText;
use oxetcd_template::sandbox::Batch;
use oxetcd_template::usage::Reach;
use oxetcd_template::watched::tree::{Tree, TreeNode, clean};

use crate::hook::plan::state::{FileSource, StatePlan};
use crate::hook::render::prepare::Prepared;

/// The key that a hook's last rendering has read, if it has read only one.
#[derive(Default)]
pub(super) struct SoleKey {
    last: RefCell<Option<Reading>>,
    has_discarded: Cell<bool>,
}

struct Reading {
    key: String,
    /// The key as it was rendered, or `None` if it did not exist.
    node: Option<Arc<TreeNode>>,
    /// The guard that keeps a rendering process, whose start would be much of the hook's delay.
    _batch: Option<Batch>,
}

impl SoleKey {
    pub(super) fn exists(&self) -> bool {
        self.last.borrow().is_some()
    }

    /// Records a rendering of `tree` that the hook will apply.
    pub(super) fn learn(&self, plan: &StatePlan, tree: &Tree, prepared: &Prepared) {
        let mut last = self.last.borrow_mut();
        // A failed rendering does not say what it has read, so its correction counts as a new value of the same key.
        let key = match &prepared.files {
            Ok(_) => find_sole_key(plan, tree, prepared),
            Err(_) => last.take().map(|reading| reading.key),
        };

        *last = key.map(|key| Reading {
            node: tree.find(&key).cloned(),
            key,
            _batch: plan.has_templates().then(Batch::default),
        });
    }

    /// Returns whether the sole key has a new value in `tree`. A removal is none.
    pub(super) fn has_new_value(&self, tree: &Tree) -> bool {
        self.last.borrow().as_ref().is_some_and(|last| {
            let value = tree.find(&last.key).and_then(|node| node.bytes());
            value.is_some() && value != last.node.as_ref().and_then(|node| node.bytes())
        })
    }

    /// Returns whether a rendering on trial has read nothing but a new value of the sole key.
    pub(super) fn confirms(&self, plan: &StatePlan, tree: &Tree, prepared: &Prepared) -> bool {
        let last = self.last.borrow();
        let key = last.as_ref().map(|last| &last.key);
        prepared.files.is_ok()
            && self.has_new_value(tree)
            && find_sole_key(plan, tree, prepared).as_ref() == key
    }

    /// Records that a rendering on trial has no result, and returns that empty result.
    pub(super) fn discard(&self) -> Option<Prepared> {
        self.has_discarded.set(true);
        None
    }

    pub(super) fn take_discarded(&self) -> bool {
        self.has_discarded.take()
    }
}

fn find_sole_key(plan: &StatePlan, tree: &Tree, prepared: &Prepared) -> Option<String> {
    // A site's templates read variables that no usage records. With `after`, a write for the other hook may follow.
    if plan.is_service() || !plan.hook.after.is_empty() {
        return None;
    }

    let reach = if plan.has_templates() {
        find_reach_of_files(plan, prepared)
    } else {
        find_reach_of_command(plan, tree)
    };
    match reach {
        Reach::One(key) => Some(key),
        Reach::Nothing | Reach::Several => None,
    }
}

fn find_reach_of_files(plan: &StatePlan, prepared: &Prepared) -> Reach {
    let mut reach = Reach::Nothing;
    for usage in prepared.usages.iter() {
        reach.merge(&usage.reach);
    }

    for key in plan.vars() {
        let host = plan.host.facts().name.unwrap_or_default();
        reach.add_key(&clean(&key.expand(&host)));
    }

    for file in &plan.files {
        match &file.source {
            FileSource::Template(TemplateText::Key(key))
            | FileSource::Other(PathKind::Copy(key)) => reach.add_key(&clean(key)),
            FileSource::Other(PathKind::CopyDir(_)) => return Reach::Several,
            FileSource::Template(_) | FileSource::Other(_) => {}
        }
    }
    reach
}

/// Returns the reach of a hook without files, whose command may read every watched key.
fn find_reach_of_command(plan: &StatePlan, tree: &Tree) -> Reach {
    if plan.more_keys.is_empty() && tree.children(&tree.root).next().is_none() {
        Reach::One(tree.root.clone())
    } else {
        Reach::Several
    }
}
