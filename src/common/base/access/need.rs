//! What a request needs.

/// What the caller of a request must be entitled to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Nothing: the page is the same for everyone who reaches the port.
    Nothing,
    /// To read a key.
    Read,
    /// To write or remove a key.
    Write,
    /// To write or remove a key and everything below it.
    WriteBelow,
    /// To change the members or the settings of the cluster, and to see or change users and roles.
    ChangeCluster,
}
