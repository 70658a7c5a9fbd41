//! The two ways in which a write runs: as the command's plain request, or as a job of `apply`.

use clap::ArgMatches;

use oxetcd_fleet::history::{MESSAGE_BYTES_MAX, WantedKeys};

use super::{Edit, KeyWrite, consent, flags};
use crate::change::apply::run_job;
use crate::change::file::LoadedKeys;
use crate::frame::open_cluster::{self, ALLOW_OPEN};
use crate::frame::session::{self, Session};
use crate::{Exit, GlobalOptions};

/// Asks for consent and marks the secrets, for a write that has none of the flags of a change. Call this before the write.
pub(crate) async fn prepare(
    session: &Session,
    matches: &ArgMatches,
    write: &KeyWrite<'_>,
) -> Result<(), Exit> {
    if consent::is_needed(matches, write) {
        Box::pin(consent::ask(session, write)).await?;
    }

    if flags::is_secret(matches) {
        if !matches.get_flag(ALLOW_OPEN) {
            Box::pin(open_cluster::refuse(session, "this secret")).await?;
        }
        write.mark_secrets(session).await?;
    }
    Ok(())
}

/// Makes `write` one change, and waits for the hosts if the flags say so.
pub(crate) fn run_change(
    global: &GlobalOptions,
    matches: &ArgMatches,
    write: &KeyWrite<'_>,
) -> Result<(), Exit> {
    let flags = flags::read_job_flags(matches);
    check_texts(flags.change.message.as_deref(), write)?;

    let sets_ttl = |edit: &Edit| matches!(edit, Edit::Directory { expires: true, .. });
    if flags.undo_on_failure && write.list_all_edits().any(sets_ttl) {
        return Err(Exit::refused(
            "an undo cannot remove the TTL of a directory, so nothing was changed: use --wait instead of --undo-on-failure",
        ));
    }

    let waits = flags.change.wait || flags.undo_on_failure;
    let mut wanted = WantedKeys {
        api: write.api,
        file: String::from(if waits { WantedKeys::AWAITED } else { "" }),
        ..WantedKeys::default()
    };
    if let ([Edit::Put { key, value, .. }], None) = (write.edits.as_slice(), write.request) {
        let value = value.clone().unwrap_or_default().to_vec();
        wanted.keys = vec![(String::from_utf8_lossy(key).into_owned(), value.into())];
    }
    let mut keys = LoadedKeys::of_command(wanted, write, flags::is_secret(matches));
    keys.allows_open = flags::allows_open(matches);

    // Outlast an election, as `apply` does. The client repeats only the requests for which that is safe.
    let global = GlobalOptions {
        is_patient: true,
        ..global.clone()
    };
    if consent::is_needed(matches, write) {
        session::run_v3(&global, async |session| consent::ask(session, write).await)?;
    }
    run_job(&global, flags, keys)
}

fn check_texts(message: Option<&str>, write: &KeyWrite<'_>) -> Result<(), Exit> {
    if message.is_some_and(|message| message.len() > MESSAGE_BYTES_MAX) {
        return Err(Exit::refused(format!(
            "a message has at most {MESSAGE_BYTES_MAX} bytes"
        )));
    }

    let is_binary =
        |edit: &Edit| matches!(edit, Edit::Put { key, .. } if str::from_utf8(key).is_err());
    if write.list_all_edits().any(is_binary) {
        return Err(Exit::usage(
            "with --wait, --undo-on-failure or -m, a key that gets a value must be UTF-8",
        ));
    }
    Ok(())
}
