//! Encodes and decodes the idempotency cache, so that retries are still recognized after a snapshot
//! is loaded.

use std::sync::Arc;

use super::super::transaction::{OPERATIONS_MAX, TransactionResult};
use super::super::{ClusterTime, Code, Error, Outcome};
use super::event::{event, put_event};
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};
use crate::state::idempotency::AnsweredRequest;
use crate::state::receipts::Receipt;

/// The type tags that form the first byte of an encoded response.
const ERROR: u8 = 0;
const EVENT: u8 = 1;
const TRANSACTION: u8 = 2;

pub(super) fn put_request(out: &mut Vec<u8>, request: &AnsweredRequest) {
    put_bytes(out, &request.key);
    put_number(out, request.time.as_nanos());
    out.extend_from_slice(&request.fingerprint.to_le_bytes());
    match &request.result {
        Err(error) => {
            out.push(ERROR);
            put_number(out, u64::from(error.code.number()));
            put_bytes(out, error.cause.as_bytes());
            put_number(out, error.index);
        }
        Ok(Outcome::Event(event)) => {
            out.push(EVENT);
            put_event(out, event);
        }
        Ok(Outcome::Transaction(result)) => {
            out.extend([TRANSACTION, u8::from(result.succeeded)]);
            put_number(out, result.index);
            put_length(out, result.results.len());
            for event in &result.results {
                put_event(out, event);
            }
        }
    }
}

/// Decodes a request and its cached response, as written by `put_request`.
pub(super) fn request(reader: &mut Reader<'_>) -> Result<AnsweredRequest, Malformed> {
    Ok(AnsweredRequest {
        key: reader.value()?,
        time: ClusterTime::from_nanos(reader.number()?),
        fingerprint: reader.fixed()?,
        result: result(reader)?,
    })
}

fn result(reader: &mut Reader<'_>) -> Result<Result<Outcome, Error>, Malformed> {
    Ok(match reader.byte()? {
        ERROR => {
            let code = Code::from_number(reader.number()?);
            Err(Error {
                code: code.ok_or(Malformed("unknown code of an error"))?,
                cause: reader.text()?.to_owned(),
                index: reader.number()?,
            })
        }
        EVENT => Ok(Outcome::from(event(reader)?)),
        TRANSACTION => {
            let succeeded = reader.flag()?;
            let index = reader.number()?;
            let count = reader.length()?;
            if count > OPERATIONS_MAX {
                return Err(Malformed("a transaction has too many results"));
            }
            let results = (0..count).map(|_| event(reader).map(Arc::new));
            Ok(Outcome::Transaction(Arc::new(TransactionResult {
                succeeded,
                results: results.collect::<Result<_, _>>()?,
                index,
            })))
        }
        _ => return Err(Malformed("unknown kind of answer")),
    })
}

/// Appends a receipt, which records that an idempotency key was used.
pub(super) fn put_receipt(out: &mut Vec<u8>, receipt: &Receipt) {
    out.extend(receipt.key.into_iter().flat_map(u64::to_le_bytes));
    put_number(out, receipt.time.as_nanos());
    out.extend_from_slice(&receipt.fingerprint.to_le_bytes());
    out.push(u8::from(receipt.index.is_some()));
    if let Some(index) = receipt.index {
        put_number(out, index);
    }
}

/// Decodes the record of a used idempotency key, as written by `put_receipt`.
pub(super) fn receipt(reader: &mut Reader<'_>) -> Result<Receipt, Malformed> {
    Ok(Receipt {
        key: [reader.fixed()?, reader.fixed()?],
        time: ClusterTime::from_nanos(reader.number()?),
        fingerprint: reader.fixed()?,
        index: reader.flag()?.then(|| reader.number()).transpose()?,
    })
}
