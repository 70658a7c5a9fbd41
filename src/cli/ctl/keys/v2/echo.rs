//! Sends a write, and removes the values of secret keys from all that the command prints about it.

use std::slice;

use oxetcd_client::error_code::COMPARE_FAILED;
use oxetcd_client::{Answer, Error, Request, SecretMarks, clean_key};

use crate::Exit;
use crate::frame::session::Session;

/// The text in place of a secret value.
pub(super) const MASK: &str = "***";

/// Sends a write of `key`, and returns the response without secret values if it has succeeded.
pub(super) async fn write_key(
    session: &Session,
    key: &str,
    request: &Request,
) -> Result<Answer, Exit> {
    let key = clean_key(key);
    let (answer, marks) = send_write(session, slice::from_ref(&key), request).await?;

    match answer.event() {
        Ok(_) => Ok(answer),
        // The cause of this error quotes the stored value.
        Err(Error::Api(mut error))
            if error.error_code == COMPARE_FAILED
                && marks.is_secret(&key, error.cause.as_bytes()) =>
        {
            MASK.clone_into(&mut error.cause);
            Err(Error::Api(error).into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Sends a request that writes the clean `keys`. Returns the response without secret values, and the marks.
pub(super) async fn send_write(
    session: &Session,
    keys: &[String],
    request: &Request,
) -> Result<(Answer, SecretMarks), Exit> {
    // `--debug` prints the request before it is sent, so it needs the marks earlier.
    let mut has_secret = false;
    if session.prints_bodies() {
        let marks = fetch_marks(session).await;
        has_secret = keys.iter().any(|key| marks.is_secret(key, b""));
    }
    let mut answer = session
        .with_secrecy(has_secret)
        .client
        .send(request)
        .await?;

    let mut marks = SecretMarks::default();
    if answer.is_success() || answer.status == 412 {
        if answer.is_oxetcd {
            marks = fetch_marks(session).await;
        }
        // This fails only for a body that is not JSON, which the caller's own parser explains better.
        let _ = marks.mask(&mut answer);
    }
    Ok((answer, marks))
}

/// Fetches the marks. If that fails, every key counts as secret, because the write itself must not be reported as failed.
async fn fetch_marks(session: &Session) -> SecretMarks {
    let fetched = session.fetch_secret_marks().await;
    fetched.unwrap_or_else(|_| SecretMarks::all())
}
