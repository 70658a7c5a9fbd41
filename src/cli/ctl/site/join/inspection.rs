//! Logs in to a host, and reads what it is now.

use std::net::Ipv4Addr;

use oxetcd_base::cluster::Address;

use super::ssh::{Ssh, SshError};
use crate::frame::session::Session;
use crate::site::user_data::{find_name, list_sites};

pub(super) const DOCUMENT_PATH: &str = "/etc/credstore/etcd.cloud-config";

pub(super) struct InspectedHost {
    pub(super) name: String,
    pub(super) ssh: Ssh,
    /// Whether the site lists the host in `members`.
    pub(super) is_member: bool,
    /// A text that is equal for two names of one machine.
    pub(super) machine: String,
    /// Whether the host has oxetcd's programs.
    pub(super) is_installed: bool,
    /// The cloud-config that an earlier join has kept.
    pub(super) document: Option<String>,
    /// The name under which the machine has joined, if that is not `name`.
    pub(super) earlier_name: Option<String>,
    /// Whether the host has services of any site.
    pub(super) has_services: bool,
    /// The sites whose roles `document` creates. Only that of a member has any.
    pub(super) sites: Vec<String>,
    /// Whether the host has joined as a member, and serves linearizable reads.
    pub(super) has_quorum: bool,
    addresses: Vec<Ipv4Addr>,
}

impl InspectedHost {
    pub(super) async fn read(
        session: &Session,
        name: &str,
        is_member: bool,
        user: Option<&str>,
        sudo_password: &mut Option<String>,
    ) -> Result<Self, SshError> {
        let mut ssh = Ssh::new(session, name, user).await?;
        let variables = [("is_member", is_member.to_string())];
        let facts = match ssh.run("inspect", &variables, None).await {
            Err(error) if error.needs_password() => {
                ssh.authenticate(sudo_password).await?;
                ssh.run("inspect", &variables, None).await?
            }
            result => result?,
        };

        let document = facts.list_texts("document").pop();
        let joined_as = match document.as_deref().map(find_name) {
            Some(Some(written)) if !written.contains(['$', '%']) => Some(written),
            // A variable such as `$hostname` has been replaced in the options of the unit.
            Some(Some(written)) if written.contains('$') => facts.get("name").map(str::to_owned),
            None => facts.get("name").map(str::to_owned),
            // Only the data has the name.
            Some(_) => None,
        };

        let addresses = facts.get("addresses").unwrap_or_default();
        Ok(Self {
            name: name.to_owned(),
            ssh,
            is_member,
            machine: facts.get("machine").unwrap_or_default().to_owned(),
            is_installed: facts.has("installed"),
            earlier_name: joined_as.filter(|joined| !joined.is_empty() && joined != name),
            has_services: facts.has("services"),
            sites: document.as_deref().map(list_sites).unwrap_or_default(),
            document,
            has_quorum: facts.has("quorum"),
            addresses: addresses
                .split(' ')
                .flat_map(str::parse::<Ipv4Addr>)
                .filter(|address| !address.is_loopback())
                .collect(),
        })
    }

    /// Returns whether the host's cloud-config already gives it this client address.
    pub(super) fn has_joined_with(&self, address: &Address) -> bool {
        let quoted = format!(" addr: \"{address}\"");
        let kept = self.document.as_ref();
        kept.is_some_and(|kept| kept.contains(&quoted))
    }

    /// Fails if `wanted` is a private address that the host lacks. A public one may reach the host through NAT.
    pub(super) fn check_address(&self, wanted: &Address) -> Result<(), String> {
        // Trust an address that the host already uses, whatever leads there.
        if self.has_joined_with(wanted) {
            return Ok(());
        }

        let wanted = &wanted.host;
        let is_missing =
            |address: Ipv4Addr| address.is_private() && !self.addresses.contains(&address);
        if self.addresses.is_empty() || !wanted.parse().is_ok_and(is_missing) {
            return Ok(());
        }

        let present = Vec::from_iter(self.addresses.iter().map(Ipv4Addr::to_string));
        Err(format!(
            "the site gives it the address {wanted}, but it has {}; correct `members`",
            present.join(", ")
        ))
    }
}
