//! The renewal of several leases in one entry, from cluster version 4.

use bytes::Bytes;

use super::codec::{caller, integer, put_caller, put_integer};
use super::{Error, Permission, Renewals, Reply};
use crate::cluster::ClusterVersion;
use crate::store::encoding::binary::{Malformed, Reader, put_length};
use crate::store::encoding::kind;
use crate::store::{ClusterTime, CommandId, Store};

impl Renewals {
    /// Encodes the body of the command.
    pub(crate) fn encode(&self) -> Bytes {
        let mut body = vec![kind::RENEW_LEASES];
        put_caller(&mut body, &self.caller);
        put_length(&mut body, self.leases.len());
        for id in &self.leases {
            put_integer(&mut body, *id);
        }
        body.into()
    }

    /// Decodes the body after its first byte.
    pub(in crate::store) fn decode(fields: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(fields);
        let caller = caller(&mut reader)?;
        let leases = (0..reader.length()?).map(|_| integer(&mut reader));
        let leases = leases.collect::<Result<_, _>>()?;
        reader.end()?;
        Ok(Self { caller, leases })
    }
}

impl Store {
    /// Fails unless the cluster version has this command, and the caller may renew all of the leases.
    pub(crate) fn authorize_renewals(&self, renewals: &Renewals) -> Result<(), Error> {
        if self.version < ClusterVersion::V4 {
            return Err(Error::NotEnabled);
        }
        let rights = self.rights(&renewals.caller)?;
        let mut leases = renewals.leases.iter();
        let is_permitted = leases.all(|id| self.permits_lease(&rights, Permission::Write, *id));
        is_permitted.then_some(()).ok_or(Error::PermissionDenied)
    }

    /// Applies an entry of `term`, as [`Store::apply_v3_entry`] does.
    pub(crate) fn apply_renewals(
        &mut self,
        stamp: ClusterTime,
        id: Option<CommandId>,
        term: u64,
        renewals: &Renewals,
    ) -> Option<Result<Reply, Error>> {
        self.begin_entry(stamp, id).then(|| {
            self.authorize_renewals(renewals)?;
            self.v3.leases.enter_term(term, self.clock);
            for id in &renewals.leases {
                // It fails only for a lease that has ended.
                let _ = self.v3.leases.renew(*id, self.clock);
            }
            Ok(Reply::Done)
        })
    }
}
