//! The responses of a call as they arrive: lines of the gateway, or messages of gRPC.

use std::marker::PhantomData;

use bytes::{Buf, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;

use oxetcd_base::cluster::Address;

use super::error::{Error, invalid, parse_line};
use super::grpc::read_status;
use super::table::{Call, Failed, lost, to_request};
use crate::error::Cause;
use crate::response::{BODY_BYTES_MAX, Response};
use crate::{Answer, Client};

/// The size of a flag and a length, which precede a message of gRPC.
const PREFIX_BYTES: usize = 5;

/// The responses to a call of type `C`.
pub(super) struct Responses<C> {
    member: Address,
    body: Incoming,
    is_grpc: bool,
    pending: BytesMut,
    /// The number of pending bytes that are known to have no line end.
    searched: usize,
    call: PhantomData<C>,
}

impl Client {
    /// Starts a call at one member, without a timeout.
    pub(super) async fn open_call<C: Call>(
        &self,
        member: &Address,
        call: &C,
    ) -> Result<Responses<C>, Failed> {
        let transport = &self.transport;
        let opened = match &transport.channels {
            Some(channels) => transport.send_grpc(channels, member, call).await,
            None => transport.open(member, &to_request(call)).await,
        };
        let response = opened.map_err(Failed::Lost)?;
        read_status(response.headers()).transpose()?;
        if !response.status().is_success() {
            let response = Response::read(response, BODY_BYTES_MAX).await;
            let answer = Answer::new(member.clone(), response.map_err(Failed::Lost)?);
            return Err(Error::from_answer(&answer).into());
        }
        Ok(Responses {
            member: member.clone(),
            body: response.into_body(),
            is_grpc: transport.channels.is_some(),
            pending: BytesMut::new(),
            searched: 0,
            call: PhantomData,
        })
    }
}

impl<C: Call> Responses<C> {
    /// Returns the next response; the end of the call is an error. Cancel safe.
    pub(super) async fn expect(&mut self) -> Result<C::Response, Failed> {
        let ended = || lost(Cause::Interrupted("the member has ended the call".into()));
        self.next().await?.ok_or_else(ended)
    }

    /// Returns the next response; none after the last. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<C::Response>, Failed> {
        loop {
            if let Some(response) = self.take_pending()? {
                return Ok(Some(response));
            }
            let Some(frame) = self.body.frame().await else {
                return Ok(None);
            };
            let frame = frame.map_err(|error| lost(Cause::Interrupted(error.to_string())))?;
            frame.trailers_ref().and_then(read_status).transpose()?;
            if let Some(bytes) = frame.data_ref() {
                self.pending.extend_from_slice(bytes);
            }
        }
    }

    fn take_pending(&mut self) -> Result<Option<C::Response>, Failed> {
        if self.is_grpc {
            let length = self.pending.get(1..PREFIX_BYTES);
            let end = length.map(|mut length| PREFIX_BYTES + length.get_u32() as usize);
            let Some(end) = end.filter(|end| *end <= self.pending.len()) else {
                return Ok(None);
            };
            let message = self.pending.split_to(end).freeze().slice(PREFIX_BYTES..);
            return match Message::decode(message) {
                Ok(response) => Ok(Some(response)),
                Err(error) => Err(invalid(&self.member, 200, error.to_string()).into()),
            };
        }
        if let Some(end) = memchr::memchr(b'\n', &self.pending[self.searched..]) {
            let length = std::mem::take(&mut self.searched) + end + 1;
            let line = self.pending.split_to(length);
            return Ok(Some(parse_line(&self.member, &line)?));
        }
        self.searched = self.pending.len();
        if self.searched > BODY_BYTES_MAX {
            return Err(lost(Cause::TooLong(BODY_BYTES_MAX)));
        }
        Ok(None)
    }
}
