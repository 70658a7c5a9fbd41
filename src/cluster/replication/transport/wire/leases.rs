//! Encodes and decodes the queries about leases, and the leader's responses.

use bytes::{BufMut, BytesMut};

use oxetcd_store::ClusterTime;
use oxetcd_store::mvcc::{Countdown, Renewals};

use super::cursor::{Cursor, Malformed, put_bytes, put_length};
use crate::consensus::message::{LeaseMessage, LeaseQuery, LeaseRequest, LeaseResponse};

/// The type tags of a message.
const QUERIES: u8 = 1;
const RESPONSES: u8 = 2;

/// The type tags of a query.
const RENEW: u8 = 1;
const INSPECT: u8 = 2;

/// The bytes of a query without its leases: number, type tag, length.
const QUERY_BYTES_MIN: usize = 8 + 1 + 4;

/// The bytes of a response without its leases: number, term, revision, count.
const RESPONSE_BYTES_MIN: usize = 8 + 8 + 8 + 4;

/// The bytes of a lease in a response: flag, TTL, deadline. A lease in a query is smaller.
const LEASE_BYTES_MAX: usize = 1 + 8 + 8;

/// Returns the approximate number of bytes of `message`.
pub(super) fn weight(message: &LeaseMessage) -> usize {
    let weigh = |leases: usize| RESPONSE_BYTES_MIN + leases * LEASE_BYTES_MAX;
    match message {
        LeaseMessage::Queries(_, queries) => (queries.iter())
            .map(|query| match &query.request {
                LeaseRequest::Renew(renewals) => weigh(renewals.leases.len()),
                LeaseRequest::Inspect(ids) => weigh(ids.len()),
            })
            .sum(),
        LeaseMessage::Responses(responses) => (responses.iter())
            .map(|response| weigh(response.leases.len()))
            .sum(),
    }
}

/// Appends the body of a message about leases.
pub(super) fn put(message: &LeaseMessage, out: &mut BytesMut) {
    match message {
        LeaseMessage::Queries(term, queries) => {
            out.put_u8(QUERIES);
            out.put_u64_le(*term);
            put_length(queries.len(), out);
            queries.iter().for_each(|query| put_query(query, out));
        }
        LeaseMessage::Responses(responses) => {
            out.put_u8(RESPONSES);
            put_length(responses.len(), out);
            for response in responses {
                put_response(response, out);
            }
        }
    }
}

fn put_query(query: &LeaseQuery, out: &mut BytesMut) {
    out.put_u64_le(query.number);
    match &query.request {
        LeaseRequest::Renew(renewals) => {
            out.put_u8(RENEW);
            put_bytes(&renewals.encode(), out);
        }
        LeaseRequest::Inspect(ids) => {
            out.put_u8(INSPECT);
            put_length(ids.len(), out);
            ids.iter().for_each(|id| out.put_i64_le(*id));
        }
    }
}

fn put_response(response: &LeaseResponse, out: &mut BytesMut) {
    out.put_u64_le(response.number);
    out.put_u64_le(response.term);
    out.put_i64_le(response.revision);

    put_length(response.leases.len(), out);
    for lease in &response.leases {
        out.put_u8(lease.is_some().into());
        if let Some(countdown) = lease {
            out.put_i64_le(countdown.ttl);
            out.put_u64_le(countdown.deadline.as_nanos());
        }
    }
}

/// Decodes what [`put`] wrote.
pub(super) fn read(cursor: &mut Cursor) -> Result<LeaseMessage, Malformed> {
    match cursor.u8()? {
        QUERIES => {
            let term = cursor.u64()?;
            let queries = read_list(cursor, QUERY_BYTES_MIN, read_query)?;
            Ok(LeaseMessage::Queries(term, queries))
        }
        RESPONSES => {
            read_list(cursor, RESPONSE_BYTES_MIN, read_response).map(LeaseMessage::Responses)
        }
        tag => Err(Malformed::Unknown("lease message kind", tag.into())),
    }
}

fn read_query(cursor: &mut Cursor) -> Result<LeaseQuery, Malformed> {
    let number = cursor.u64()?;
    let request = match cursor.u8()? {
        RENEW => LeaseRequest::Renew(read_renewals(cursor)?),
        INSPECT => LeaseRequest::Inspect(read_list(cursor, 8, read_integer)?),
        tag => return Err(Malformed::Unknown("lease query kind", tag.into())),
    };
    Ok(LeaseQuery { number, request })
}

fn read_renewals(cursor: &mut Cursor) -> Result<Renewals, Malformed> {
    let body = cursor.bytes()?;
    let fields = body.get(1..).unwrap_or_default();
    match Renewals::decode(fields) {
        // Encode them again, which checks the type tag and that the encoding is canonical.
        Ok(renewals) if renewals.encode() == body => Ok(renewals),
        Ok(_) | Err(_) => Err(Malformed::Impossible("invalid renewals of leases")),
    }
}

fn read_response(cursor: &mut Cursor) -> Result<LeaseResponse, Malformed> {
    Ok(LeaseResponse {
        number: cursor.u64()?,
        term: cursor.u64()?,
        revision: read_integer(cursor)?,
        leases: read_list(cursor, 1, read_countdown)?,
    })
}

fn read_countdown(cursor: &mut Cursor) -> Result<Option<Countdown>, Malformed> {
    match cursor.u8()? {
        0 => Ok(None),
        1 => Ok(Some(Countdown {
            ttl: read_integer(cursor)?,
            deadline: ClusterTime::from_nanos(cursor.u64()?),
        })),
        flag => Err(Malformed::Unknown("flags", flag.into())),
    }
}

fn read_integer(cursor: &mut Cursor) -> Result<i64, Malformed> {
    cursor.u64().map(u64::cast_signed)
}

/// Reads a count, and that number of items. Each item takes at least `bytes_min` bytes.
fn read_list<T>(
    cursor: &mut Cursor,
    bytes_min: usize,
    read_item: fn(&mut Cursor) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let count = cursor.count(bytes_min)?;
    (0..count).map(|_| read_item(cursor)).collect()
}
