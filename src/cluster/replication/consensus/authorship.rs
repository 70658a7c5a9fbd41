//! Tracks who made the current request, for the audit log. A request handler sets the author once,
//! in a task-local variable. The [`Handle`](super::Handle) then attaches the author to every
//! command that the task proposes, so that no caller can forget to.

use oxetcd_base::access::Author;

use super::wall_clock;

tokio::task_local! {
    pub static AUTHOR: Author;
}

/// Returns the author of this task's request, if it has one.
#[inline]
pub fn find_author() -> Option<Author> {
    AUTHOR.try_with(Author::clone).ok()
}

/// Returns the author of this task's request. If there is none, names this member as the author.
pub fn find_author_or_member() -> Author {
    find_author().unwrap_or_else(|| Author::of_member(wall_clock().as_nanos() / 1_000_000_000))
}
