//! Encodes and decodes v2 transactions for the Raft log.

use super::field_codec::{content, put_new, ttl};
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number, put_path};
use crate::transaction::{Comparison, OPERATIONS_MAX, Operation, Test, Transaction};

/// The type tags of a comparison's `Test`. The tag is written after the compared key.
mod test {
    pub(crate) const VALUE: u8 = 1;
    pub(crate) const INDEX: u8 = 2;
    pub(crate) const EXISTS: u8 = 3;
}

/// The type tags that form the first byte of an encoded `Operation`.
mod kind {
    pub(crate) const GET: u8 = 1;
    pub(crate) const SET: u8 = 2;
    pub(crate) const CREATE: u8 = 3;
    pub(crate) const DELETE: u8 = 4;
}

/// Appends a transaction's comparisons, followed by its two branches.
pub(crate) fn put_transaction(out: &mut Vec<u8>, transaction: &Transaction) {
    put_length(out, transaction.compare.len());
    for Comparison { path, test } in &transaction.compare {
        put_path(out, path);
        match test {
            Test::Value(value) => {
                out.push(test::VALUE);
                put_bytes(out, value);
            }
            Test::Index(index) => {
                out.push(test::INDEX);
                put_number(out, *index);
            }
            Test::Exists(exists) => out.extend([test::EXISTS, u8::from(*exists)]),
        }
    }
    for operations in [&transaction.then, &transaction.otherwise] {
        put_length(out, operations.len());
        for operation in operations {
            put_operation(out, operation);
        }
    }
}

fn put_operation(out: &mut Vec<u8>, operation: &Operation) {
    match operation {
        Operation::Get(path) => {
            out.push(kind::GET);
            put_path(out, path);
        }
        Operation::Set { path, content, ttl } => put_new(out, kind::SET, path, content, *ttl),
        Operation::Create { path, content, ttl } => put_new(out, kind::CREATE, path, content, *ttl),
        Operation::Delete {
            path,
            directory,
            recursive,
        } => {
            out.push(kind::DELETE);
            put_path(out, path);
            out.extend([u8::from(*directory), u8::from(*recursive)]);
        }
    }
}

pub(crate) fn transaction(reader: &mut Reader<'_>) -> Result<Transaction, Malformed> {
    Ok(Transaction {
        compare: list(reader, comparison)?,
        then: list(reader, operation)?,
        otherwise: list(reader, operation)?,
    })
}

fn list<T>(
    reader: &mut Reader<'_>,
    item: impl Fn(&mut Reader<'_>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let length = reader.length()?;
    if length > OPERATIONS_MAX {
        return Err(Malformed("a transaction has too many operations"));
    }
    (0..length).map(|_| item(reader)).collect()
}

fn comparison(reader: &mut Reader<'_>) -> Result<Comparison, Malformed> {
    let path = reader.path()?;
    let test = match reader.byte()? {
        test::VALUE => Test::Value(reader.value()?),
        test::INDEX => Test::Index(reader.number()?),
        test::EXISTS => Test::Exists(reader.flag()?),
        _ => return Err(Malformed("unknown kind of comparison")),
    };
    Ok(Comparison { path, test })
}

fn operation(reader: &mut Reader<'_>) -> Result<Operation, Malformed> {
    Ok(match reader.byte()? {
        kind::GET => Operation::Get(reader.path()?),
        kind::SET => Operation::Set {
            path: reader.path()?,
            content: content(reader)?,
            ttl: ttl(reader)?,
        },
        kind::CREATE => Operation::Create {
            path: reader.path()?,
            content: content(reader)?,
            ttl: ttl(reader)?,
        },
        kind::DELETE => Operation::Delete {
            path: reader.path()?,
            directory: reader.flag()?,
            recursive: reader.flag()?,
        },
        _ => return Err(Malformed("unknown kind of operation")),
    })
}
