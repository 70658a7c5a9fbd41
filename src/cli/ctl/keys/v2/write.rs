//! Runs each v2 command that writes or removes one key or directory.

use bytes::Bytes;
use clap::{ArgMatches, Command};
use futures_util::future::LocalBoxFuture;

use oxetcd_base::api::Api;
use oxetcd_client::{Answer, Delete, Put, clean_key};

use super::{directory, echo};
use crate::change::key_write::{self, Edit, KeyWrite, Keys, Sent, WriteRequest, flags};
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::terminal::password::read_secret;
use crate::{Exit, GlobalOptions};

/// The operation of a command on its key.
pub(super) enum Action {
    Put(Put),
    Delete(Delete),
    RemoveDirectory,
    MakeDirectory { ttl: Option<u64> },
    SetDirectory { ttl: Option<u64> },
    UpdateDirectory { ttl: Option<u64> },
}

struct TreeWrite<'a> {
    key: &'a str,
    action: Action,
}

/// Adds the arguments of a command that writes a value.
pub(super) fn add_value_args(command: Command, key_help: &'static str) -> Command {
    flags::add(
        command
            .args(args::writing(key_help))
            .args(flags::secret_value()),
    )
}

/// Writes the value of the arguments under these conditions.
pub(super) fn put(
    global: &GlobalOptions,
    matches: &ArgMatches,
    conditions: Put,
) -> Result<(), Exit> {
    // The prompt must come before the threads of the session.
    let secret = read_secret(global.debug, matches)?;
    run_with(&global.with_parameters(super::EXACT), matches, || {
        let Put { value, ttl, .. } = args::read_put(matches, secret)?;
        Ok(Action::Put(Put {
            value,
            ttl,
            ..conditions
        }))
    })
}

/// Carries out `action` for the key of the arguments.
pub(super) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    action: Action,
) -> Result<(), Exit> {
    run_with(global, matches, || Ok(action))
}

fn run_with(
    global: &GlobalOptions,
    matches: &ArgMatches,
    read_action: impl FnOnce() -> Result<Action, Exit>,
) -> Result<(), Exit> {
    let read = || -> Result<TreeWrite<'_>, Exit> {
        Ok(TreeWrite {
            key: args::read_key(matches)?,
            action: read_action()?,
        })
    };
    if flags::is_change(matches) {
        return key_write::run_change(global, matches, &read()?.describe());
    }

    // As in 0.4, an unreachable cluster is reported before a missing key or value.
    session::run(global, async move |session| {
        let write = read()?;
        key_write::prepare(session, matches, &write.describe()).await?;
        let answer = write.execute(session).await?;

        match write.action {
            Action::Put(_) if flags::is_secret(matches) => {}
            Action::Put(_) | Action::Delete(_) => {
                session.output.print_file(&answer, &answer.event()?)?
            }
            Action::RemoveDirectory
            | Action::MakeDirectory { .. }
            | Action::SetDirectory { .. }
            | Action::UpdateDirectory { .. } => session.output.print_directory(&answer)?,
        }
        Ok(())
    })
}

impl TreeWrite<'_> {
    fn describe(&self) -> KeyWrite<'_> {
        let key = Bytes::from(clean_key(self.key));
        let edit = match &self.action {
            Action::Put(put) => Edit::Put {
                key,
                value: Some(put.value.clone().unwrap_or_default()),
                expires: Some(put.ttl.is_some()),
            },
            Action::Delete(delete) if delete.recursive => Edit::Remove(Keys::Tree(key)),
            Action::Delete(_) | Action::RemoveDirectory => Edit::Remove(Keys::One(key)),
            Action::MakeDirectory { ttl }
            | Action::SetDirectory { ttl }
            | Action::UpdateDirectory { ttl } => Edit::Directory {
                key,
                expires: ttl.is_some(),
            },
        };

        let is_plain_set = matches!(
            self.action,
            Action::Put(Put {
                ttl: None,
                prev_exist: None,
                prev_value: None,
                prev_index: None,
                ..
            })
        );
        let request: Option<&dyn WriteRequest> = if is_plain_set { None } else { Some(self) };
        KeyWrite::new(Api::V2, edit, request)
    }

    /// Sends the requests, and returns the successful response without secret values.
    async fn execute(&self, session: &Session) -> Result<Answer, Exit> {
        let key = self.key;
        match &self.action {
            Action::Put(put) => echo::write_key(session, key, &put.request(key)).await,
            Action::Delete(delete) => echo::write_key(session, key, &delete.request(key)).await,
            Action::RemoveDirectory => {
                let delete = Delete {
                    directory: true,
                    ..Delete::default()
                };
                echo::write_key(session, key, &delete.request(key)).await
            }
            Action::MakeDirectory { ttl } => Ok(directory::make(session, key, *ttl).await?),
            Action::SetDirectory { ttl } => Ok(directory::set(session, key, *ttl).await?),
            Action::UpdateDirectory { ttl } => Ok(directory::refresh(session, key, *ttl).await?),
        }
    }
}

impl WriteRequest for TreeWrite<'_> {
    fn send<'a>(&'a self, session: &'a Session) -> LocalBoxFuture<'a, Result<Sent, Exit>> {
        Box::pin(async {
            let answer = self.execute(session).await?;
            let event = answer.event()?;

            // `setdir` only reads a directory that exists already.
            let has_written = event.action != "get";
            let index = if has_written {
                event.node.modified_index
            } else {
                answer.index.unwrap_or_default()
            };
            Ok(Sent { index, has_written })
        })
    }
}
