//! The former default of `strict`, which hooks keep from earlier releases.

use super::file::Hook;

impl Hook {
    /// Returns whether releases up to 0.8.0 have rendered this hook's templates strictly. The hook's
    /// identity, and the order of equal entries in its files, still depend on that.
    pub fn was_strict(&self) -> bool {
        let default = !self.files.vars.is_empty() || self.source.is_some();
        self.files.strict.unwrap_or(default)
    }
}
