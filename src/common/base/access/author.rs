//! The attribution of a change.

/// The time and the caller of a request, as the member that received it has put them into the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Author {
    /// The seconds since 1970.
    pub time: u64,
    /// The verified caller; empty if the member acts on its own.
    pub by: String,
    /// The person that the client has named, or empty.
    pub claim: String,
}

impl Author {
    /// Returns the author of a member's own command.
    pub fn of_member(time: u64) -> Self {
        Self {
            time,
            ..Self::default()
        }
    }
}
