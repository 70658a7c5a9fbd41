//! Finds out that a host cannot take the turns that its hook only implies. The hook then starts again
//! without them. A written `rollout` fails instead.

use oxetcd_client::{Client, Fault, RecordError};

use super::Executor;

/// A response to a rollout step that may rule out turns.
pub(super) enum Exclusion {
    /// The host is neither a member nor a worker.
    NoWorker,
    /// No response of the server has shown that it is oxetcd.
    OtherServer,
    Unauthorized,
    Other(String),
}

impl Exclusion {
    pub(super) fn classify(error: &RecordError, client: &Client) -> Option<Self> {
        match error {
            RecordError::Hostless(_) => Some(Self::NoWorker),
            RecordError::Unauthorized(_) => Some(Self::Unauthorized),
            RecordError::Blocked(..) | RecordError::Refused(_) => {
                Some(Self::Other(error.to_string()))
            }
            _ if !client.is_at_oxetcd() => Some(Self::OtherServer),
            _ if error.fault() == Fault::Unsupported => Some(Self::Other(error.to_string())),
            RecordError::Client(_) | RecordError::Unsupported(_) | RecordError::Unavailable(_) => {
                None
            }
        }
    }
}

impl Executor {
    /// Makes the hook exit and start again without its implied turns, if the last step has ruled them out.
    pub(super) fn forgo_refused_turns(&mut self) {
        let implied = &self.applier.plan.implied;
        let (Some(exclusion), Some(prepared), true) = (
            self.turn.exclusion.take(),
            &self.prepared,
            implied.has_turns,
        ) else {
            return;
        };

        // Judge by the keys that were read, because an outage or a wrong password must not end the turns.
        let is_at_other_server =
            (prepared.release.as_ref()).is_some_and(|release| !release.tree.is_oxetcd);
        let reason = match exclusion {
            Exclusion::NoWorker => {
                String::from("this host is no member and no worker, so no wait includes it either")
            }
            Exclusion::OtherServer if is_at_other_server => {
                String::from("the server is not oxetcd")
            }
            Exclusion::Unauthorized if prepared.is_partial || prepared.gap.is_some() => {
                String::from("its user may read only a part of its keys")
            }
            Exclusion::Other(reason) => reason,
            Exclusion::OtherServer | Exclusion::Unauthorized => return,
        };

        self.print(&format!("taking no turns: {reason}"));
        implied.turn_refusal.get_or_init(|| reason);
        self.update(|status| status.refused_turn = None);
        self.code = Some(0);
    }
}
