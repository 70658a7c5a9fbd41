//! Responses that are too long for the memory, or for a timeout.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;

use super::error::{Cause, Failure};
use super::response::Response;
use super::{Answer, Client, Error, Request, Step};

/// Timeout for the head of the response, and for each piece of its body.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest body of an error that is read, in bytes.
const ERROR_BYTES_MAX: usize = 1 << 20;

impl Client {
    /// Send a request to the first member that responds, and give the body of a successful response to `take` piece by
    /// piece, until it returns false. Returns the response without that body, or with the body of an error.
    ///
    /// # Errors
    ///
    /// [`Error::NoMember`]: no member responded, or the response was interrupted.
    pub async fn download(
        &self,
        request: &Request,
        mut take: impl FnMut(Bytes) -> bool,
    ) -> Result<Answer, Error> {
        let mut tried = Vec::new();
        let mut round = self.start_round();
        while let Some(member) = &round.next(&tried).await {
            self.observe(member, request);
            let mut has_begun = false;
            let taken = |piece| {
                has_begun = true;
                take(piece)
            };
            match self.download_from(member, request, taken).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => {
                    self.report(Step::Failure(member, &failure.cause));
                    tried.push((member.clone(), failure.cause));
                }
            }
            if has_begun {
                break;
            }
        }
        Err(Error::NoMember(tried))
    }

    async fn download_from(
        &self,
        member: &Address,
        request: &Request,
        mut take: impl FnMut(Bytes) -> bool,
    ) -> Result<Answer, Failure> {
        let late = |_| Failure::sent(Cause::Timeout(PIECE_TIMEOUT));
        let opening = self.transport.open(member, request);
        let response = timeout(PIECE_TIMEOUT, opening).await.map_err(late)??;
        if !response.status().is_success() {
            let response = Response::read(response, ERROR_BYTES_MAX).await?;
            return Ok(Answer::new(member.clone(), response));
        }
        let (parts, mut body) = response.into_parts();
        while let Some(frame) = timeout(PIECE_TIMEOUT, body.frame()).await.map_err(late)? {
            let interrupted = |error: hyper::Error| Cause::Interrupted(error.to_string());
            let frame = frame.map_err(|error| Failure::sent(interrupted(error)))?;
            if let Ok(piece) = frame.into_data()
                && !take(piece)
            {
                break;
            }
        }
        let response = Response {
            status: parts.status,
            headers: parts.headers,
            body: Bytes::new(),
        };
        Ok(Answer::new(member.clone(), response))
    }
}
