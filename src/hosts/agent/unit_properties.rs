//! Reads the output of `systemctl show`.

/// The lines `Name=value` that `systemctl show` prints for one unit.
#[derive(Clone, Copy, Debug)]
pub struct UnitProperties<'a>(pub &'a str);

impl<'a> UnitProperties<'a> {
    /// Splits the output for several units, which has an empty line between two of them.
    pub fn split(shown: &'a str) -> impl Iterator<Item = Self> {
        let blocks = shown.split("\n\n");
        blocks.filter(|block| !block.trim().is_empty()).map(Self)
    }

    pub fn get(self, name: &str) -> Option<&'a str> {
        let mut lines = self.0.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
    }

    /// Returns the value of a property, or empty text if it is missing.
    pub fn text(self, name: &str) -> &'a str {
        self.get(name).unwrap_or_default()
    }

    /// Returns the words of a list, without the quoting that systemd applies to a name with a backslash.
    pub fn list(self, name: &str) -> Vec<String> {
        let words = self.text(name).split_whitespace();
        Vec::from_iter(words.map(|word| word.trim_matches('"').replace(r"\\", r"\")))
    }

    pub fn is_active(self) -> bool {
        matches!(
            self.text("ActiveState"),
            "active" | "reloading" | "refreshing"
        )
    }

    /// Returns whether the unit has failed, even if it is waiting for an automatic restart.
    pub fn has_failed(self) -> bool {
        // A unit with `Restart=always` also waits for its restart after a clean exit.
        let has_crashed =
            self.text("SubState").contains("auto-restart") && self.text("Result") != "success";
        has_crashed || self.text("ActiveState") == "failed"
    }

    /// Returns whether the unit has failed. A timer's job does not count, because it stays failed until its next run.
    pub fn is_failed_daemon(self) -> bool {
        self.has_failed() && !self.text("TriggeredBy").contains(".timer")
    }
}
