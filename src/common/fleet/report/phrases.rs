//! Recognizes faults in the texts of records and status lines, in order to choose the advice for them.

use super::{READ_DENIED, REFUSAL};

/// Returns whether `text` quotes a host's refusal to replace a file that the site has not written.
pub fn tells_of_foreign_file(text: &str) -> bool {
    text.contains(REFUSAL)
}

/// Returns whether `text` quotes a hook that lacks the rights to its keys.
pub fn tells_of_denied_read(text: &str) -> bool {
    text.contains(READ_DENIED)
}
