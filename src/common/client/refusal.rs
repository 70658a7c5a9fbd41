//! Responses with status 401: their cause, and the repetitions that may resolve them.

use oxetcd_base::util::mutex::lock;

use super::response::Response;
use super::{Answer, Client, Error, Request};

/// The cause of a 401, as a member of this project names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The user name or the password is wrong.
    Password,
    /// The caller lacks a permission.
    Permission,
}

#[doc(hidden)]
impl Client {
    /// Returns the cause of the last 401; none if its server did not name one.
    pub fn last_refusal(&self) -> Option<Refusal> {
        *lock(&self.last_refusal)
    }

    pub(super) fn note_refusal(&self, response: &Response) {
        if response.status == 401 {
            *lock(&self.last_refusal) = match response.headers.get("x-etcd-refusal") {
                Some(kind) if kind == "password" => Some(Refusal::Password),
                Some(kind) if kind == "permission" => Some(Refusal::Permission),
                Some(_) | None => None,
            };
        }
    }

    /// Sends a request. After a 401 it is sent again with new credentials, if there are any, and then for its key as a
    /// directory.
    pub(super) async fn send_until_authorized(&self, request: &Request) -> Result<Answer, Error> {
        let mut reloads = self.reloads();
        let mut response = self.send_to_any(request).await?;
        while response.status == 401 && self.has_new_credentials(&mut reloads) {
            response = Box::pin(self.send_to_any(request)).await?;
        }
        if response.status == 401
            && self.last_refusal() != Some(Refusal::Password)
            && let Some(request) = request.for_directory()
        {
            response = Box::pin(self.send_to_any(&request)).await?;
        }
        Ok(response)
    }
}
