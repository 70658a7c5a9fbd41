//! Lines at the bottom of a terminal that are redrawn while a command waits.

use std::sync::{Mutex, MutexGuard};

use console::{Term, truncate_str};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use oxetcd_base::util::mutex::lock;

/// The lines that are on the screen, if any. They are global, because any module may print meanwhile.
static SCREEN: Mutex<Option<Screen>> = Mutex::new(None);

/// The owner of the lines, which are on stderr. Dropping the value erases them.
pub(crate) struct LiveLines(());

/// The content of the lines, which must have no control characters.
struct Screen {
    bar: ProgressBar,
    lines: Vec<String>,
    /// The states of the hosts. They come last, so that a small screen cuts them first.
    hosts: Vec<String>,
}

impl LiveLines {
    /// Returns `None` unless stderr is a terminal that can move its cursor, and has no live lines yet.
    pub(crate) fn open() -> Option<Self> {
        let mut screen = lock_screen();
        if !can_redraw() || screen.is_some() {
            return None;
        }

        let target = ProgressDrawTarget::stderr();
        let style = ProgressStyle::with_template("{msg}").ok()?;
        *screen = Some(Screen {
            bar: ProgressBar::with_draw_target(None, target).with_style(style),
            lines: Vec::new(),
            hosts: Vec::new(),
        });
        Some(Self(()))
    }

    /// Replaces the lines above the states of the hosts.
    pub(crate) fn show(&self, lines: Vec<String>) {
        if let Some(screen) = lock_screen().as_mut() {
            screen.lines = lines;
            screen.draw();
        }
    }
}

impl Drop for LiveLines {
    fn drop(&mut self) {
        if let Some(screen) = lock_screen().take() {
            screen.bar.finish_and_clear();
        }
    }
}

impl Screen {
    /// Draws the lines, cut to half of the screen.
    fn draw(&self) {
        let mut lines = self.lines.clone();
        lines.extend_from_slice(&self.hosts);

        let (height, width) = Term::stderr().size();
        let lines_max = usize::from(height / 2).max(2);
        if lines.len() > lines_max {
            let omitted = lines.split_off(lines_max - 1).len();
            lines.push(format!("and {omitted} more"));
        }

        let width = usize::from(width).saturating_sub(1).max(10);
        let cut = lines.iter().map(|line| truncate_str(line, width, "..."));
        self.bar.set_message(Vec::from_iter(cut).join("\n"));
    }
}

/// Returns whether stderr is a terminal that can move its cursor.
pub(crate) fn can_redraw() -> bool {
    !ProgressDrawTarget::stderr().is_hidden()
}

pub(crate) fn has_live_lines() -> bool {
    lock_screen().is_some()
}

/// Replaces the states of the hosts, if there are live lines.
pub(crate) fn show_hosts(hosts: Vec<String>) {
    if let Some(screen) = lock_screen().as_mut() {
        screen.hosts = hosts;
        screen.draw();
    }
}

/// Runs `print` with the live lines erased, so that its text stays above them.
pub(crate) fn print_above<T>(print: impl FnOnce() -> T) -> T {
    let bar = lock_screen().as_ref().map(|screen| screen.bar.clone());
    match bar {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}

fn lock_screen() -> MutexGuard<'static, Option<Screen>> {
    lock(&SCREEN)
}
