//! The error that the v2 API responds with.

use serde::Deserialize;

/// An error of the API.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, thiserror::Error)]
#[error("{error_code}: {message} ({cause}) [{index}]")]
#[serde(rename_all = "camelCase")]
pub struct ApiError {
    /// The error code.
    pub error_code: u64,
    /// The message for this code.
    pub message: String,
    /// The key or parameter it is about.
    #[serde(default)]
    pub cause: String,
    /// The store's index.
    #[serde(default)]
    pub index: u64,
}
