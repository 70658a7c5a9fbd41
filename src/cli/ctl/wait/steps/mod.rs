//! Shows what the hosts are doing while a command waits for them.
//!
//! The display polls beside the wait, and decides nothing. `board` turns the responses into text.

mod board;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use clap::Arg;
use tokio::time::{sleep, timeout};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_client::Request;
use oxetcd_fleet::report::{ACTIVITY_PATH, ListedActivity};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_system::host::stderr;

use self::board::Board;
use crate::Output;
use crate::frame::args;
use crate::frame::global::SHOW_OUTPUT;
use crate::frame::session::Session;
use crate::frame::terminal::live::{LiveLines, print_above};

/// The pause between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// The timeout of a poll. The wait itself reports a cluster that does not respond.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two updates of a terminal's clocks.
const DRAW_INTERVAL: Duration = Duration::from_millis(200);

/// The time for which a log stays without steps, where those are of little interest.
const QUIET_TIME: Duration = Duration::from_secs(20);

pub(crate) fn show_output_option() -> Arg {
    args::switch(
        SHOW_OUTPUT,
        "Show the output of commands on the hosts also for a service with secrets, which are masked.",
    )
}

/// The display for the hooks that watch a key at or below one of `prefixes`.
pub(crate) struct StepDisplay<'a> {
    pub(crate) session: &'a Session,
    pub(crate) api: Api,
    pub(crate) prefixes: &'a [String],
}

impl StepDisplay<'_> {
    /// Awaits `wait`, in which the hosts work for this command.
    pub(crate) async fn during<T>(&self, wait: impl Future<Output = T>) -> T {
        // The log of a hand-written hook has a line for each host already, and its turn has few steps.
        let is_site = self
            .prefixes
            .iter()
            .any(|key| layout::parse_key(key).is_some());
        Box::pin(self.run(is_site, wait)).await
    }

    /// Awaits `wait`, in which the hosts may work for other jobs.
    pub(crate) async fn during_queue<T>(&self, wait: impl Future<Output = T>) -> T {
        Box::pin(self.run(false, wait)).await
    }

    async fn run<T>(&self, logs_each_step: bool, wait: impl Future<Output = T>) -> T {
        if self.session.output == Output::Json {
            return wait.await;
        }

        let live = LiveLines::open();
        let board = RefCell::new(Board::new(Instant::now(), logs_each_step));
        let polling = async {
            if live.is_none() && !logs_each_step {
                sleep(QUIET_TIME).await;
            }
            while let Some(hooks) = self.fetch().await {
                board.borrow_mut().update(hooks, Instant::now());
                sleep(POLL_INTERVAL).await;
            }
            board.borrow_mut().update(Vec::new(), Instant::now());
        };

        let showing = async {
            loop {
                sleep(DRAW_INTERVAL).await;
                show(&mut board.borrow_mut(), live.as_ref());
            }
        };
        let result = tokio::select! {
            biased;
            result = wait => result,
            ((), never) = async { tokio::join!(polling, showing) } => never,
        };

        // The last host's last steps end with the wait, usually between two polls.
        if live.is_none()
            && logs_each_step
            && let Some(hooks) = self.fetch().await
        {
            let mut board = board.borrow_mut();
            board.update(hooks, Instant::now());
            show(&mut board, None);
        }
        result
    }

    /// Returns the selected hooks, of which there are none during an outage. Returns `None` if the
    /// member lacks the endpoint.
    async fn fetch(&self) -> Option<Vec<ListedActivity>> {
        let request = Request::page(ACTIVITY_PATH);
        let Ok(Ok(response)) = timeout(POLL_TIMEOUT, self.session.client.send(&request)).await
        else {
            return Some(Vec::new());
        };
        if (400..500).contains(&response.status) {
            return None;
        }

        let mut hooks: Vec<ListedActivity> =
            serde_json::from_slice(&response.body).unwrap_or_default();
        hooks.retain(|hook| self.covers(hook));
        for hook in &mut hooks {
            self.session.mask(&mut hook.output);
            if self.session.hides_values() {
                hook.output = None;
                hook.is_output_on_request = false;
            }
        }
        Some(hooks)
    }

    fn covers(&self, hook: &ListedActivity) -> bool {
        let scope = KeyScope {
            api: hook.group.api,
            keys: hook.keys.clone(),
            recursive: true,
        };
        self.prefixes
            .iter()
            .any(|prefix| scope.overlaps(self.api, prefix))
    }
}

fn show(board: &mut Board, live: Option<&LiveLines>) {
    match live {
        Some(live) => live.show(board.draw(Instant::now())),
        None => {
            for line in board.take_log_lines(Instant::now()) {
                print_above(|| stderr::line(line));
            }
        }
    }
}
