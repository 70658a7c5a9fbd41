//! The steps that an edit of a hook makes necessary. Hosts and plans both use this.

/// The steps that must run to test an edited hook definition, even if the edit changes no rendered
/// file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum UntriedSteps {
    #[default]
    None,
    /// The `check` commands and `verify`, which do not disrupt the service.
    Checks,
    /// All steps: the `check` commands, the hook's `command`, and `verify`.
    Command,
}
