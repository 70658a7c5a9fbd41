//! The limits that members checked when they applied a change.

use super::instances::KEYS_MAX;
use super::messages::{Group, HookFacts, Refusal, Request, RolloutStep};

/// The maximum number of registrations over all hosts. The same limit applies separately to drains.
pub(super) const RECORDS_MAX: usize = 20_000;

pub(super) const ROLLOUTS_OF_HOST_MAX: usize = 256;

/// The maximum length of the reason for a drain or a failure, in characters.
const REASON_MAX: usize = 256;

const NAME_BYTES_MAX: usize = 255;
const KEY_BYTES_MAX: usize = 1024;
const DIGEST_BYTES_MAX: usize = 64;
const OUTPUT_BYTES_MAX: usize = 2048;

pub(super) fn check_step(group: &Group, host: &str, request: &Request) -> Result<(), Refusal> {
    check_name(host, NAME_BYTES_MAX)?;
    check_name(&group.hook, NAME_BYTES_MAX)?;
    check_name(&group.key, KEY_BYTES_MAX)?;
    if let Some(view) = request.step.view() {
        check_name(&view.state, DIGEST_BYTES_MAX)?;
        check_name(&view.content, DIGEST_BYTES_MAX)?;
    }
    request.hook.as_ref().map_or(Ok(()), check_hook)?;

    match &request.step {
        _ if request.at_once == 0 => Err(Refusal::InvalidStep),
        RolloutStep::Failed { phase, .. } if !phase.is_failure() => Err(Refusal::InvalidStep),
        RolloutStep::Failed { reason, .. } | RolloutStep::Unable { reason, .. } => {
            check_reason(reason)
        }
        RolloutStep::Applied { .. } | RolloutStep::Ask { .. } | RolloutStep::Leave => Ok(()),
    }
}

fn check_hook(hook: &HookFacts) -> Result<(), Refusal> {
    if hook.keys.len() > KEYS_MAX || hook.output.len() > OUTPUT_BYTES_MAX {
        return Err(Refusal::LargeStep);
    }

    for text in [&hook.file, &hook.failed_step] {
        if !text.is_empty() {
            check_name(text, DIGEST_BYTES_MAX)?;
        }
    }
    (hook.keys.iter()).try_for_each(|key| check_name(key, KEY_BYTES_MAX))
}

pub(super) fn check_drain(host: &str, reason: Option<&str>) -> Result<(), Refusal> {
    check_name(host, NAME_BYTES_MAX)?;
    reason.map_or(Ok(()), check_reason)
}

fn check_name(name: &str, bytes_max: usize) -> Result<(), Refusal> {
    let is_valid = (1..=bytes_max).contains(&name.len()) && !name.contains(char::is_control);
    (is_valid.then_some(())).ok_or(Refusal::InvalidName)
}

fn check_reason(reason: &str) -> Result<(), Refusal> {
    let is_valid = reason.chars().nth(REASON_MAX).is_none();
    is_valid.ok_or(Refusal::LongReason)
}
