//! The credentials of a plan.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};

use super::step::{File, Notify, Plan, Step};
use crate::cloud_config::document::Credentials;
use crate::cloud_config::paths::{CREDENTIAL_RECORD, CREDENTIAL_STORE};

const SERVICE: &str = "etcd.service";

impl Plan {
    /// Writes the credentials that differ from those in `record`, which earlier runs wrote. So the next boot does not undo
    /// what an operator has put in their place.
    pub(in crate::cloud_config) fn add_credentials(
        &mut self,
        credentials: &Credentials,
        record: &str,
    ) {
        let earlier = record.lines().filter_map(|line| line.split_once(' '));
        let mut digests: BTreeMap<_, _> = earlier
            .map(|(name, digest)| (name, digest.to_owned()))
            .collect();
        let steps = self.steps.len();
        for (name, text) in credentials {
            let new = HEXLOWER.encode(digest(&SHA256, text.value.as_bytes()).as_ref());
            if digests.insert(name, new.clone()) != Some(new) {
                let notify = Notify::Service(SERVICE.to_owned());
                self.write_private(format!("{CREDENTIAL_STORE}{name}"), &text.value, notify);
            }
        }
        if self.steps.len() > steps {
            let lines = digests
                .iter()
                .map(|(name, digest)| format!("{name} {digest}\n"));
            self.write_private(
                CREDENTIAL_RECORD.to_owned(),
                &lines.collect::<String>(),
                Notify::Nothing,
            );
            self.restart_if_changed(SERVICE);
        }
    }

    /// Writes a file that only root can read.
    pub(super) fn write_private(&mut self, path: String, text: &str, notify: Notify) {
        self.steps.push(Step::Write(File {
            path,
            content: text.into(),
            mode: 0o600,
            owner: None,
            notify,
        }));
    }
}
