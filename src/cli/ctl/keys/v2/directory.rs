//! Reads and creates directories, and sets their TTLs.

use oxetcd_client::error_code::{NODE_EXISTS, NOT_A_DIRECTORY};
use oxetcd_client::{Answer, ApiError, Client, Error, Get, Put, Request};

use crate::frame::session::Session;

/// Read the directory at `key`.
///
/// # Errors
///
/// [`Error::Api`] with "Not a directory" if it is a file, or with "Key not found"; the other errors of the client.
pub(crate) async fn get(client: &Client, key: &str) -> Result<Answer, Error> {
    let answer = client.send(&Get::default().request(key)).await?;
    let event = answer.event()?;
    if event.node.dir {
        return Ok(answer);
    }
    Err(Error::Api(ApiError {
        error_code: NOT_A_DIRECTORY,
        message: String::from("Not a directory"),
        cause: event.node.key,
        index: answer.index.unwrap_or_default(),
    }))
}

/// Creates the directory `key`, and fails if it exists.
pub(super) async fn make(session: &Session, key: &str, ttl: Option<u64>) -> Result<Answer, Error> {
    let put = Put {
        directory: true,
        prev_exist: Some(false),
        ttl,
        ..Put::default()
    };
    Ok(session.send(&put.request(key)).await?.0)
}

/// Creates the directory `key`, or gives an existing one `ttl`.
pub(super) async fn set(session: &Session, key: &str, ttl: Option<u64>) -> Result<Answer, Error> {
    match make(session, key, ttl).await {
        Err(Error::Api(error)) if error.error_code == NODE_EXISTS && ttl.is_some() => {
            refresh(session, key, ttl).await
        }
        Err(Error::Api(error)) if error.error_code == NODE_EXISTS => {
            get(&session.client, key).await
        }
        result => result,
    }
}

/// Set the TTL of the directory at `key`.
///
/// # Errors
///
/// It is a file, which is checked first, since older servers would clear its value; the errors of the client.
pub(crate) async fn refresh(
    session: &Session,
    key: &str,
    ttl: Option<u64>,
) -> Result<Answer, Error> {
    let put = Put {
        directory: true,
        prev_exist: Some(true),
        ttl,
        ..Put::default()
    };
    // 0.4 sent one request, and --debug shows that one.
    let client = session.silent_client();
    // Any other error is left to the server's response to the change itself.
    if let Err(Error::Api(error)) = get(&client, key).await
        && error.error_code == NOT_A_DIRECTORY
        && (ttl.is_some() || !is_of_0_4(&client).await)
    {
        return Err(Error::Api(error));
    }
    Ok(session.send(&put.request(key)).await?.0)
}

/// Whether the server is etcd 0.4, which refuses a write without value and TTL, for files too. A later server
/// clears the file.
async fn is_of_0_4(client: &Client) -> bool {
    let version = client.send(&Request::page("/version")).await;
    version.is_ok_and(|page| page.is_success() && page.body.starts_with(b"etcd 0."))
}
