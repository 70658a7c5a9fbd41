//! Encodes and decodes the command that renews the TTLs or leases of several service keys at once.

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_fleet::renewal::Renewal;

use crate::KeyRenewals;
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};
use crate::encoding::kind;
use crate::mvcc::codec::{caller, put_caller};

/// Encodes a batch of key renewals as the body of a log entry.
pub fn encode_key_renewals(command: &KeyRenewals) -> Bytes {
    let mut out = vec![kind::RENEW_KEYS];
    put_caller(&mut out, &command.caller);
    out.extend_from_slice(&command.rules.to_le_bytes());

    put_length(&mut out, command.renewals.len());
    for renewal in &command.renewals {
        out.push(u8::from(renewal.api == Api::V3));
        put_bytes(&mut out, renewal.key.as_bytes());
        put_number(&mut out, renewal.index);
        put_number(&mut out, renewal.ttl.into());
    }
    out.into()
}

/// Decodes a batch of key renewals. `fields` is the log entry's body without its leading type tag.
pub(super) fn decode_key_renewals(fields: &[u8]) -> Result<KeyRenewals, Malformed> {
    let mut reader = Reader::new(fields);
    let command = KeyRenewals {
        caller: caller(&mut reader)?,
        rules: reader.fixed()?,
        renewals: (0..reader.length()?)
            .map(|_| decode_renewal(&mut reader))
            .collect::<Result<_, _>>()?,
    };

    reader.end()?;
    Ok(command)
}

fn decode_renewal(reader: &mut Reader<'_>) -> Result<Renewal, Malformed> {
    Ok(Renewal {
        api: if reader.flag()? { Api::V3 } else { Api::V2 },
        key: reader.text()?.to_owned(),
        index: reader.number()?,
        ttl: u32::try_from(reader.number()?).map_err(|_| Malformed("too long a TTL"))?,
    })
}
