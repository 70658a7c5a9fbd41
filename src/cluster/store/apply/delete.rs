//! Applies unconditional v2 deletions. Deleting a directory produces a single event, however many
//! keys the directory holds.

use super::super::{Action, Code, Error, Event, Path, Store};
use crate::state::counters::Counter;
use crate::tree::node::Node;

impl Store {
    /// Removes a key or a directory. With `directory`, an empty directory may be removed. With
    /// `recursive`, any directory may be removed.
    pub(super) fn delete(
        &mut self,
        path: &Path,
        directory: bool,
        recursive: bool,
    ) -> Result<Event, Error> {
        if path.is_root() {
            // Leave this failure out of the `DeleteFail` statistic, to match etcd 0.4.
            return Err(self.error(Code::RootReadOnly, path));
        }

        let deletable = self.deletable(path, directory, recursive);
        self.counters
            .count_result(&deletable, Counter::DeleteSuccess, Counter::DeleteFail);
        deletable.map(|node| self.remove_node(Action::Delete, path, &node))
    }

    /// Removes `node`, which is at `path`, with all nodes below it.
    pub(crate) fn remove_node(&mut self, action: Action, path: &Path, node: &Node) -> Event {
        self.index += 1;
        Event {
            action,
            node: node.view_removed(path, self.index),
            prev_node: Some(Box::new(node.view(path, self.clock))),
            removed: self.tree.remove(path),
        }
    }

    fn deletable(&self, path: &Path, directory: bool, recursive: bool) -> Result<Node, Error> {
        let node = self.tree.find(path, self.index)?;
        if node.is_directory() && !recursive {
            if !directory {
                return Err(self.error(Code::NotFile, path));
            }
            if self.tree.children(path).next().is_some() {
                return Err(self.error(Code::DirectoryNotEmpty, path));
            }
        }
        Ok(node.clone())
    }
}
