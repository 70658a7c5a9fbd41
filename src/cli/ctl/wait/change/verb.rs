//! The kinds of job that wait for their change.

/// The command that was run with `--wait`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Apply {
        undo_on_failure: bool,
    },
    /// An apply that restores the state before an open change.
    Revert,
    Undo,
}
