//! Lines at the bottom of a terminal that are redrawn while a command waits.

use std::sync::{Mutex, PoisonError};

use console::{Term, truncate_str};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The lines that are on the screen, if any. They are global, because any module may print meanwhile.
static SHOWN: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// The lines, on stderr. Dropping the value erases them.
pub(crate) struct LiveLines(ProgressBar);

impl LiveLines {
    /// Returns `None` unless stderr is a terminal that can move its cursor.
    pub(crate) fn open() -> Option<Self> {
        let target = ProgressDrawTarget::stderr();
        if target.is_hidden() {
            return None;
        }

        let style = ProgressStyle::with_template("{msg}").ok()?;
        let bar = ProgressBar::with_draw_target(None, target).with_style(style);
        *SHOWN.lock().unwrap_or_else(PoisonError::into_inner) = Some(bar.clone());
        Some(Self(bar))
    }

    /// Replaces the lines, which must have no control characters. They are cut to half of the screen.
    pub(crate) fn show(&self, mut lines: Vec<String>) {
        let (height, width) = Term::stderr().size();
        let lines_max = usize::from(height / 2).max(2);
        if lines.len() > lines_max {
            let omitted = lines.split_off(lines_max - 1).len();
            lines.push(format!("and {omitted} more"));
        }

        let width = usize::from(width).saturating_sub(1).max(10);
        let cut = lines.iter().map(|line| truncate_str(line, width, "..."));
        self.0.set_message(Vec::from_iter(cut).join("\n"));
    }
}

impl Drop for LiveLines {
    fn drop(&mut self) {
        *SHOWN.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.0.finish_and_clear();
    }
}

/// Runs `print` with the live lines erased, so that its text stays above them.
pub(crate) fn print_above<T>(print: impl FnOnce() -> T) -> T {
    let shown = SHOWN.lock().unwrap_or_else(PoisonError::into_inner).clone();
    match shown {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}
