//! The rights that operations on keys need, and what of an answer a caller may see.

use std::sync::Arc;

use super::Pages;
use super::v2::params::Operation;
use crate::access::{Caller, Need, Rules};
use crate::consensus::AppliedState;
use crate::store::transaction::Operation as Step;
use crate::store::{
    Absent, Check, Code, Command, Content, Error, Event, Outcome, Path, Transaction,
    TransactionResult,
};

/// How much of the answer to a write a caller may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// All of it.
    Whole,
    /// Not what was there before.
    WithoutPrevious,
    /// No value: the command keeps that which was there before.
    WithoutValue,
}

/// What a caller may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Permitted {
    /// How much of the answer the caller may see.
    pub(super) answer: Answer,
    /// By what it is allowed.
    pub(super) check: Check,
}

/// Whether the caller may do this; none if not. The keys in a listing and the events of a watch are checked too.
///
/// If the key ends with a slash, the rights for the keys below a directory are enough to use it, as in 2.x: `/web/*` for
/// `/web/`.
pub(super) fn check(
    applied: &AppliedState,
    caller: &Caller,
    operation: &Operation,
    has_slash: bool,
) -> Option<Permitted> {
    let store = &applied.store;
    let rules = store.access();
    let permitted = |answer, absent| Permitted {
        answer,
        check: Check {
            rules: store.access_hash(),
            absent,
        },
    };
    if !rules.enabled {
        return Some(permitted(Answer::Whole, Absent::Nothing));
    }
    let (path, need, absent) = match operation {
        Operation::Read { path, .. } => (path, Need::Read, Absent::Nothing),
        Operation::Watch { interest, .. } => (&interest.path, Need::Read, Absent::Nothing),
        Operation::Write(command) => {
            let path = command.path()?;
            let (need, absent) = needed(command, store.is_directory(path))?;
            (path, need, absent)
        }
    };
    let is_for_directory = match operation {
        Operation::Read { .. } | Operation::Watch { .. } => true,
        Operation::Write(command) => matches!(
            command,
            Command::CreateInOrder { .. }
                | Command::Delete {
                    recursive: true,
                    ..
                }
                | Command::Delete {
                    directory: true,
                    ..
                }
        ),
    };
    let has_value = || store.get(path).is_ok_and(|found| !found.is_directory());
    let absent = if rules.may(caller, need, path.text()) {
        absent
    } else if has_slash
        && is_for_directory
        && !has_value()
        && rules.may_below(caller, need, path.text())
    {
        Absent::Value
    } else {
        return None;
    };
    let answer = match operation {
        // Of the key itself: by now a value may be there.
        _ if rules.may(caller, Need::Read, path.text()) => Answer::Whole,
        Operation::Write(Command::Refresh { .. }) => Answer::WithoutValue,
        Operation::Write(_) | Operation::Read { .. } | Operation::Watch { .. } => {
            Answer::WithoutPrevious
        }
    };
    Some(permitted(answer, absent))
}

/// By what the caller may do everything that a transaction may do; none if not.
pub(super) fn may_transact(
    pages: &Pages,
    caller: &Caller,
    transaction: &Transaction,
) -> Option<Check> {
    let applied = pages.handle.applied();
    let rules = applied.store.access();
    let may = |need, path: &Path| rules.may(caller, need, path.text());
    let need = |step: &Step| match step {
        Step::Get(_) => Need::Read,
        Step::Delete {
            recursive: true, ..
        }
        | Step::Set {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Step::Create {
            content: Content::Directory,
            ttl: Some(_),
            ..
        } => Need::WriteBelow,
        Step::Set { .. } | Step::Create { .. } | Step::Delete { .. } => Need::Write,
    };
    let mut compared = transaction.compare.iter();
    let mut steps = transaction.operations();
    let may = !rules.enabled
        || compared.all(|comparison| may(Need::Read, &comparison.path))
            && steps.all(|step| may(need(step), step.path()));
    may.then(|| Check {
        rules: applied.store.access_hash(),
        absent: Absent::Nothing,
    })
}

/// What the command of a request for a key needs, where there is a directory or not, and what must not be there for that
/// to be enough; none for another command.
fn needed(command: &Command, is_directory: bool) -> Option<(Need, Absent)> {
    Some(match command {
        // When a directory expires, everything below it does.
        Command::Update { ttl: Some(_), .. } | Command::Refresh { ttl: Some(_), .. } => {
            match is_directory {
                true => (Need::WriteBelow, Absent::Nothing),
                false => (Need::Write, Absent::Directory),
            }
        }
        Command::Set {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Command::Create {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Command::CreateInOrder {
            content: Content::Directory,
            ttl: Some(_),
            ..
        }
        | Command::Delete {
            recursive: true, ..
        } => (Need::WriteBelow, Absent::Nothing),
        Command::Set { .. }
        | Command::Create { .. }
        | Command::CreateInOrder { .. }
        | Command::Update { .. }
        | Command::Refresh { .. }
        | Command::CompareAndSwap { .. }
        | Command::Delete { .. }
        | Command::CompareAndDelete { .. } => (Need::Write, Absent::Nothing),
        Command::Transaction(_)
        | Command::Once { .. }
        | Command::Checked { .. }
        | Command::Expire
        | Command::Tick
        | Command::SetWallClock { .. }
        | Command::PutMember(_)
        | Command::RemoveMember { .. }
        | Command::ReplaceMember { .. }
        | Command::PutSettings(_)
        | Command::ChangeAccess(_)
        | Command::SetAlarm(_) => return None,
    })
}

/// The part of the answer to a write that the caller may see.
pub(super) fn conceal(answer: Answer, result: Result<Outcome, Error>) -> Result<Outcome, Error> {
    match (answer, result) {
        (Answer::Whole, result) => result,
        (Answer::WithoutPrevious | Answer::WithoutValue, Ok(Outcome::Event(event))) => {
            let mut event = Event::clone(&event);
            event.prev_node = None;
            if answer == Answer::WithoutValue {
                event.node.value = None;
            }
            Ok(Outcome::from(event))
        }
        // Its cause shows the value.
        (Answer::WithoutPrevious | Answer::WithoutValue, Err(error))
            if error.code == Code::TestFailed =>
        {
            Err(Error {
                cause: String::new(),
                ..error
            })
        }
        (Answer::WithoutPrevious | Answer::WithoutValue, result) => result,
    }
}

/// The results of a transaction without the values before its changes that the caller may not read.
pub(super) fn conceal_unreadable(
    pages: &Pages,
    caller: &Caller,
    result: Result<Outcome, Error>,
) -> Result<Outcome, Error> {
    let rules = pages.rules();
    let Ok(Outcome::Transaction(result)) = &result else {
        return result;
    };
    let conceal = |event: &Arc<Event>| {
        let is_visible = !rules.enabled || rules.may(caller, Need::Read, event.node.path.text());
        match is_visible {
            true => Arc::clone(event),
            false => Arc::new(Event {
                prev_node: None,
                ..Event::clone(event)
            }),
        }
    };
    Ok(Outcome::Transaction(Arc::new(TransactionResult {
        results: result.results.iter().map(conceal).collect(),
        ..TransactionResult::clone(result)
    })))
}

/// Returns whether `caller` has the same identity and read permissions under both rules.
pub(super) fn reads_the_same(caller: &Caller, before: &Rules, after: &Rules) -> bool {
    before.enabled == after.enabled
        && !after.has_expired(caller)
        && before.permissions_of(caller).read == after.permissions_of(caller).read
}
