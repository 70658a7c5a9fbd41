//! Logs in to a host, and reads what it is now.

use std::net::Ipv4Addr;

use data_encoding::BASE64;

use super::ssh::{Ssh, SshError};
use crate::site::user_data::list_sites;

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
    /// The sites whose roles `document` creates. Only that of a member has any.
    pub(super) sites: Vec<String>,
    /// Whether the host has joined as a member, and serves linearizable reads.
    pub(super) has_quorum: bool,
    addresses: Vec<Ipv4Addr>,
}

impl InspectedHost {
    pub(super) async fn read(
        name: &str,
        is_member: bool,
        user: Option<&str>,
        sudo_password: &mut Option<String>,
    ) -> Result<Self, SshError> {
        let mut ssh = Ssh::new(name, user).await?;
        let variables = [("is_member", is_member.to_string())];
        let mut facts = match ssh.run("inspect", &variables, None).await {
            Err(error) if error.needs_password() => {
                ssh.authenticate(sudo_password).await?;
                ssh.run("inspect", &variables, None).await?
            }
            result => result?,
        };

        let document = facts
            .get("document")
            .map(|encoded| BASE64.decode(encoded.as_bytes()).unwrap_or_default())
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let addresses = facts.remove("addresses").unwrap_or_default();
        Ok(Self {
            name: name.to_owned(),
            ssh,
            is_member,
            machine: facts.remove("machine").unwrap_or_default(),
            is_installed: facts.contains_key("installed"),
            sites: document.as_deref().map(list_sites).unwrap_or_default(),
            document,
            has_quorum: facts.contains_key("quorum"),
            addresses: addresses
                .split(' ')
                .flat_map(str::parse::<Ipv4Addr>)
                .filter(|address| !address.is_loopback())
                .collect(),
        })
    }

    /// Fails if `wanted` is a private address that the host lacks. A public one may reach the host through NAT.
    pub(super) fn check_address(&self, wanted: &str) -> Result<(), String> {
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
