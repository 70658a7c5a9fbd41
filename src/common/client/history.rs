//! Atomic changes of prefixes, and the history.

use std::time::{Duration, Instant};

use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use oxetcd_base::api::Api;
use oxetcd_fleet::history::{
    AppliedChange, ApplyRequest, ChangeRefusal, HISTORY_PATH, HistoryEntry, HistoryPage,
    HistoryQuery, PlannedChange, RefusedChange, SecretKey, TrackedPrefix, UndoRequest, WantedKeys,
};
use oxetcd_fleet::rollout::{ChangeQueue, ChangeQueueQuery};

use super::{Answer, Client, Error, RecordError, Request, random_key, records};

/// The time for which a request is repeated while the cluster is unavailable, and the delay between two attempts.
const RETRY_FOR: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The failure of a request about the history.
#[derive(Clone, Debug, thiserror::Error)]
pub enum HistoryError {
    #[error(transparent)]
    Refused(#[from] ChangeRefusal),
    #[error(transparent)]
    Request(#[from] RecordError),
}

impl From<HistoryError> for RecordError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Refused(refusal) => Self::Refused(refusal.to_string()),
            HistoryError::Request(error) => error,
        }
    }
}

#[doc(hidden)]
impl Client {
    /// Compares prefixes with the keys that they are to have. Linearizable.
    pub async fn diff_keys(&self, wanted: &WantedKeys) -> Result<PlannedChange, HistoryError> {
        let response = self.send_repeatedly(post("diff", wanted)).await?;
        // Each apply begins with this request, and an old member would ignore some of its options.
        if response.is_too_old {
            return Err(records::refuse_old_cluster(&response.member).into());
        }
        parse(&response)
    }

    /// Makes prefixes equal to the wanted keys in one step, and tracks them.
    pub async fn apply_keys(&self, request: &ApplyRequest) -> Result<AppliedChange, HistoryError> {
        let target = match request.after {
            Some(id) => format!("apply?after={id}"),
            None => "apply".to_owned(),
        };
        self.send_change(post(&target, request)).await
    }

    /// Fetches the open changes of some hooks. Linearizable.
    pub async fn fetch_change_queue(
        &self,
        query: &ChangeQueueQuery,
    ) -> Result<ChangeQueue, RecordError> {
        let response = self.send(&post("queue", query)).await?;
        let queue: ChangeQueue = records::parse(&response)?;
        if !queue.is_exclusive {
            return Err(records::refuse_old_cluster(&response.member));
        }
        Ok(queue)
    }

    /// Restores the values from before a change.
    pub async fn undo_change(&self, request: &UndoRequest) -> Result<AppliedChange, HistoryError> {
        self.send_change(post("undo", request)).await
    }

    /// Begins or ends the tracking of a prefix.
    pub async fn set_tracking(
        &self,
        prefix: &TrackedPrefix,
        is_tracked: bool,
    ) -> Result<(), HistoryError> {
        let verb = if is_tracked { "track" } else { "untrack" };
        self.send_change(post(verb, prefix)).await.map(drop)
    }

    /// Makes the history withhold the values of a key.
    pub async fn mark_secret(&self, api: Api, key: &str) -> Result<(), HistoryError> {
        let secret = SecretKey {
            api,
            key: key.to_owned(),
        };
        self.send_change(post("secret", &secret)).await.map(drop)
    }

    /// Returns whether a key is marked as secret. A server without a history has no such keys.
    pub async fn is_marked_key(&self, api: Api, key: &str) -> Result<bool, HistoryError> {
        match self
            .fetch_history(&HistoryQuery::last_change_of(api, key))
            .await
        {
            // Without a verdict on the key, its last change decides, so that no secret is shown.
            Ok(page) => Ok(page
                .is_secret
                .unwrap_or_else(|| page.changes.iter().any(|change| change.is_secret))),
            Err(HistoryError::Request(error)) if error.is_unsupported() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Fetches records of the history. Linearizable.
    pub async fn fetch_history(&self, query: &HistoryQuery) -> Result<HistoryPage, HistoryError> {
        let request = Request::page(&format!("{HISTORY_PATH}?{}", query.encode()));
        parse(&self.send_repeatedly(request).await?)
    }

    /// Fetches one record with its values, unless those are secret.
    pub async fn fetch_change(&self, id: u64) -> Result<HistoryEntry, HistoryError> {
        self.fetch_record(id, false).await
    }

    /// Fetches one record with its values, even if those are secret.
    pub async fn fetch_secret_change(&self, id: u64) -> Result<HistoryEntry, HistoryError> {
        self.fetch_record(id, true).await
    }

    async fn fetch_record(&self, id: u64, secrets: bool) -> Result<HistoryEntry, HistoryError> {
        let query = HistoryQuery {
            id: Some(id),
            values: true,
            secrets,
            ..HistoryQuery::default()
        };
        let found = self.fetch_history(&query).await?.changes.pop();
        Ok(found.ok_or(ChangeRefusal::Unknown(id))?)
    }

    async fn send_change(&self, mut request: Request) -> Result<AppliedChange, HistoryError> {
        request.idempotency_key = random_key();
        parse(&self.send_repeatedly(request).await?)
    }

    /// Sends a read, or a change with an idempotency key, until a member decides it.
    pub(super) async fn send_repeatedly(&self, request: Request) -> Result<Answer, RecordError> {
        let end = Instant::now() + self.timeout.unwrap_or(RETRY_FOR);
        let mut result = Box::pin(self.send(&request)).await;
        loop {
            match &result {
                _ if Instant::now() >= end => break,
                Ok(response) if response.is_unavailable() => self.prefer_next(),
                Err(Error::NoResponse { .. }) => {}
                Ok(_) | Err(_) => break,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            match Box::pin(self.send(&request)).await {
                // The earlier result says that the change may have been applied.
                Err(Error::NoMember(_)) => {}
                repeated => result = repeated,
            }
        }
        Ok(result?)
    }
}

fn post(verb: &str, body: &impl Serialize) -> Request {
    Request::json(Method::POST, &format!("{HISTORY_PATH}/{verb}"), body)
}

fn parse<T: DeserializeOwned>(response: &Answer) -> Result<T, HistoryError> {
    if !response.is_success()
        && let Ok(RefusedChange { refusal, .. }) = serde_json::from_slice(&response.body)
    {
        return Err(refusal.into());
    }
    records::parse(response).map_err(|error| {
        let (member, status) = (&response.member, response.status);
        HistoryError::Request(if matches!(error, RecordError::Blocked(..)) {
            RecordError::Refused(format!(
                "{member} refuses the request with status {status}: let that proxy pass {HISTORY_PATH}, with bodies of this size"
            ))
        } else if error.is_unsupported() && !response.is_oxetcd {
            RecordError::Unsupported(format!(
                "{member} is not oxetcd, so it has no diff, apply or history"
            ))
        } else {
            error
        })
    })
}
