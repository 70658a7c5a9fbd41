//! Plans which systemd credential files of `etcd.service` to write or remove, such as the peer
//! secret and the join token.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};

use oxetcd_base::yaml::report::{Position, Report};
use oxetcd_system::config::sources::credentials::{JOIN_TOKEN, PEER_SECRET, ROLES};

use super::step::{File, Notify, Plan, Step};
use crate::document::Document;
use crate::paths::{
    CREDENTIAL_RECORD, CREDENTIAL_STORE, DOCUMENT, DOCUMENT_RECORD, OTHER_CREDENTIAL_STORES,
};

const SERVICE: &str = "etcd.service";

impl Plan {
    /// Plans to write and remove systemd credential files, so that they match the document.
    ///
    /// Keeps a file that an operator has replaced, unless the document gives the credential a new
    /// value.
    pub(crate) fn add_credentials(
        &mut self,
        document: &Document,
        read_file: &dyn Fn(&str) -> Option<String>,
        report: &mut Report,
    ) {
        let record = read_file(CREDENTIAL_RECORD).unwrap_or_default();
        let earlier = record.lines().filter_map(|line| line.split_once(' '));
        let mut digests: BTreeMap<_, _> = earlier
            .map(|(name, digest)| (name, digest.to_owned()))
            .collect();

        let steps_before = self.steps.len();
        let notify = || Notify::Service(SERVICE.to_owned());
        for (name, text) in &document.credentials {
            let new = to_digest(&text.value);
            let mut stores = [CREDENTIAL_STORE].iter().chain(&OTHER_CREDENTIAL_STORES);
            let is_missing = stores.all(|store| read_file(&format!("{store}{name}")).is_none());
            let has_changed = digests.insert(name, new.clone()) != Some(new);
            if has_changed || is_missing {
                self.write_private(format!("{CREDENTIAL_STORE}{name}"), &text.value, notify());
            }
        }

        for name in [PEER_SECRET, JOIN_TOKEN, ROLES] {
            let path = format!("{CREDENTIAL_STORE}{name}");
            let Some((position, written)) =
                find_removal_position(document, name).zip(digests.get(name))
            else {
                continue;
            };
            if self.steps.iter().any(|step| step.writes(&path)) {
                continue;
            }

            if read_file(&path).is_some_and(|text| to_digest(&text) != *written) {
                let message = format!(
                    "{path} is no longer in the document, and stays because it was changed on this host; remove it"
                );
                report.warning(position, message);
            } else {
                digests.remove(name);
                self.remove(path, notify());
            }
        }

        if self.steps.len() > steps_before {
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

    /// Plans to update the host's copy of the cloud-config to `embedded`, the version in the
    /// current user-data. cloud-init writes that copy only once, so it would otherwise go stale.
    ///
    /// A copy that was edited or removed on the host is left alone.
    pub(crate) fn update_copy(
        &mut self,
        embedded: &str,
        read_file: &dyn Fn(&str) -> Option<String>,
    ) {
        let Some(copy) = read_file(DOCUMENT) else {
            return;
        };

        if copy != embedded {
            if read_file(DOCUMENT_RECORD) != Some(to_digest(&copy)) {
                return;
            }
            self.write_private(DOCUMENT.to_owned(), embedded, Notify::Nothing);
        }

        self.write_private(
            DOCUMENT_RECORD.to_owned(),
            &to_digest(embedded),
            Notify::Nothing,
        );
    }

    /// Adds a step that writes the cloud-config for `etcd-cloudinit.service` to apply at each boot.
    /// Drops any other planned write to the same file.
    pub(crate) fn write_document(&mut self, text: &str) {
        self.steps.retain(|step| !step.writes(DOCUMENT));
        self.write_private(DOCUMENT.to_owned(), text, Notify::Nothing);
    }

    /// Adds a step that writes a file which only root can read.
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

/// Checks whether the credential `name` must be removed from the host, because the document has
/// `coreos.etcd` but omits the credential. If so, returns the position to use for a warning.
fn find_removal_position(document: &Document, name: &str) -> Option<Position> {
    let values = &document.etcd.values;

    // Keep a member's peer secret on the host even if the document omits it. This lets an operator
    // take the secret out of the user-data after the first boot.
    let is_dropped = document.etcd.is_set
        && !document.credentials.contains_key(name)
        && (name != PEER_SECRET || document.etcd.is_worker());
    if !is_dropped {
        return None;
    }

    values.values().map(|variable| variable.position).max()
}

/// Returns the hexadecimal SHA-256 digest of `text`, which is recorded to detect later edits.
pub(crate) fn to_digest(text: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref())
}
