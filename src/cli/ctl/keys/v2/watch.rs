//! `etcdctl watch`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgMatches, Command};
use tokio::time::sleep;

use oxetcd_agent::hook;
use oxetcd_client::watch::{Change, Watch, WatchEvent, WatchSubject};
use oxetcd_client::{Answer, Fault};
use oxetcd_system::host::stderr;
use oxetcd_template::watched::subject::Subject;

use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::{Exit, GlobalOptions};

/// The delay before the members are tried again.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("watch")
        .about("Wait for a change of a key and print the new value.")
        .override_usage("etcdctl watch [OPTIONS] KEY")
        .after_help(
            "Examples:\n  \
             etcdctl watch /message\n  \
             etcdctl watch --recursive --forever /services\n  \
             etcdctl watch --after-index 170387 --exit-after 3 /message\n\
             \n\
             For a removed key an empty line is printed, for a directory nothing; -o json prints the whole event.",
        )
        .args([
            args::key("Key to watch; it need not exist."),
            args::switch("recursive", "Also watch all keys below the key.").short('r'),
            args::switch("forever", "Print changes until interrupted; reconnects and fails over to other members.").short('f'),
            args::number("exit-after", "N", "Exit after this number of changes."),
            args::number("after-index", "INDEX", "Start with the first change after this index."),
        ])
}

/// Watch a key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(&global.with_parameters(super::EXACT), async |session| {
        let key = args::read_key(matches)?;
        let recursive = matches.get_flag("recursive");
        let after = args::read_number(matches, "after-index");
        let since = after.map(|index| index.saturating_add(1));
        let count = args::read_number(matches, "exit-after");
        let forever = matches.get_flag("forever");
        if !forever && count.unwrap_or(1) == 1 {
            let (answer, event) = session.client.watch(key, recursive, since).await?;
            return Ok(session.output.print_file(&answer, &event)?);
        }
        let subject = Subject {
            api: oxetcd_base::api::Api::V2,
            key: format!("/{}", key.trim_matches('/')),
            recursive,
        };
        let mut following = Following {
            watch: start(session, &subject, since),
            session,
            subject,
            since: None,
            at: None,
            cluster: None,
            remaining: count,
        };
        if !forever {
            return following.print().await;
        }
        tokio::select! {
            ended = following.print() => ended,
            interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        }
    })
}

/// A watch of several changes.
struct Following<'s> {
    session: &'s Session,
    subject: Subject,
    watch: Watch,
    /// The lowest possible index of the next change; none until the watch is established.
    since: Option<u64>,
    /// The member that is watched, with its indices.
    at: Option<Answer>,
    /// The id of the cluster, if a member has told it.
    cluster: Option<String>,
    /// The number of changes that are still to be printed; none for no limit.
    remaining: Option<u64>,
}

impl Following<'_> {
    /// Prints the remaining changes.
    async fn print(&mut self) -> Result<(), Exit> {
        while self.remaining != Some(0) {
            match self.watch.next().await {
                Ok(WatchEvent::Change(change)) => self.print_change(&change)?,
                Ok(WatchEvent::Established {
                    member,
                    index,
                    since,
                    raft_index,
                    raft_term,
                }) => {
                    self.since = Some(since);
                    self.at = Some(Answer {
                        member,
                        status: 200,
                        index: Some(index),
                        raft_index,
                        raft_term,
                        // Not part of the output.
                        is_oxetcd: false,
                        is_too_old: false,
                        release: None,
                        body: Bytes::new(),
                    });
                    if self.is_another_cluster() {
                        self.catch_up(0, "the cluster was replaced by another one")
                            .await?;
                    }
                }
                Ok(WatchEvent::Progress { index }) => self.since = Some(index.saturating_add(1)),
                Ok(WatchEvent::Lost { .. }) => {}
                Err(error) => match self.since {
                    Some(since) if error.is_history_cleared() => {
                        let since = if self.is_another_cluster() { 0 } else { since };
                        self.catch_up(since, &error.to_string()).await?;
                    }
                    Some(_) | None => return Err(error.into()),
                },
            }
        }
        Ok(())
    }

    /// Note the id of the cluster; whether it is another one than before.
    fn is_another_cluster(&mut self) -> bool {
        let now = self.session.client.cluster_id();
        let before = std::mem::replace(&mut self.cluster, now);
        before.is_some() && self.cluster.is_some() && before != self.cluster
    }

    fn print_change(&mut self, change: &Change) -> Result<(), Exit> {
        self.remaining = self.remaining.map(|count| count - 1);
        let index = change.event.node.modified_index;
        self.since = Some(index.saturating_add(1));
        if let Some(at) = &mut self.at {
            at.body = change.json.clone();
            self.session.output.print_file(at, &change.event)?;
            at.index = at.index.max(Some(index));
        }
        Ok(())
    }

    /// The changes since `since` cannot be received, and why. Prints the keys that changed since then and
    /// still exist, and restarts the watch at the index of that listing.
    async fn catch_up(&mut self, since: u64, why: &str) -> Result<(), Exit> {
        let client = &self.session.client;
        let (index, existing) = loop {
            match hook::list_changes(client, &self.subject, since.saturating_sub(1)).await {
                Err(error) if error.fault() == Fault::Unavailable => sleep(RETRY_AFTER).await,
                read => break read?,
            }
        };
        stderr::line(format_args!(
            "etcdctl: {why}; printing the keys that changed from index {since} to {index}, without removed keys"
        ));
        let next = index.saturating_add(1);
        self.since = Some(next);
        self.watch = start(self.session, &self.subject, Some(next));
        for change in existing {
            if change.event.node.modified_index >= since && self.remaining != Some(0) {
                self.print_change(&change)?;
            }
        }
        Ok(())
    }
}

fn start(session: &Session, subject: &Subject, since: Option<u64>) -> Watch {
    let subject = WatchSubject {
        key: subject.key.clone(),
        recursive: subject.recursive,
        since,
    };
    Watch::start(Arc::clone(&session.client), subject)
}
