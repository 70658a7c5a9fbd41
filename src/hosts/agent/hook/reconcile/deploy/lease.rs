//! Tells the announcers of this host which services a hook withholds.

use std::io;

use oxetcd_client::Client;

use crate::announce::withhold::{Selection, Withholding};

/// The services that the hook is keeping unannounced.
#[derive(Default)]
pub(crate) struct ServiceLease {
    /// The guard for the local file that tells announcers to keep the services withdrawn. It is
    /// not an etcd lease. Dropping the guard removes the file.
    file: Option<Withholding>,
    pub(crate) selection: Selection,
}

impl ServiceLease {
    /// Writes the file that tells this host's announcers not to announce the services in
    /// `selection`. The file is written even if `selection` is empty, because it also tells the
    /// announcers that a rollout turn is running.
    pub(crate) fn withhold(
        &mut self,
        client: &Client,
        hook: &str,
        selection: Selection,
    ) -> io::Result<()> {
        match &self.file {
            Some(lease) => lease.change(selection.clone())?,
            None => self.file = Some(Withholding::begin(client, hook, selection.clone())?),
        }

        self.selection = selection;
        Ok(())
    }

    pub(crate) fn release(&mut self) {
        *self = Self::default();
    }

    /// Stops renewing the lease file, but does not remove it.
    ///
    /// The file keeps the hook's services unannounced until its TTL expires. This gives a restarted
    /// hook time to take over the file.
    pub(crate) fn abandon(&mut self) {
        if let Some(lease) = self.file.take() {
            lease.abandon();
        }
    }
}
