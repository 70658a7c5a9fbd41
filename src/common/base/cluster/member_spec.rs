//! A member before it has an id.

use super::{Address, Member, MemberId, PublicKey, peer_address};

/// The name and the addresses of a member that has no id yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSpec {
    /// Its name.
    pub name: String,
    /// The URL of its client port.
    pub client_url: String,
    /// The URL of its peer port.
    pub peer_url: String,
}

impl MemberSpec {
    /// The member with this id and this key.
    pub fn into_member(self, id: MemberId, key: PublicKey) -> Member {
        Member {
            id,
            key,
            name: self.name,
            client_url: self.client_url,
            peer_url: self.peer_url,
        }
    }

    /// Whether this is the address of its own peer port.
    pub fn is_at(&self, address: &Address) -> bool {
        peer_address(&self.peer_url).is_ok_and(|own| own.is_same_endpoint(address))
    }

    /// The addresses of `members`, then the `peers`: each once, without its own.
    pub fn list_others<'a>(
        &self,
        members: impl IntoIterator<Item = &'a Member>,
        peers: &[Address],
    ) -> Vec<Address> {
        let members = members.into_iter();
        let members = members.filter_map(|member| peer_address(&member.peer_url).ok());
        let mut others: Vec<Address> = Vec::new();
        for address in members.chain(peers.iter().cloned()) {
            if !self.is_at(&address) && !others.contains(&address) {
                others.push(address);
            }
        }
        others
    }
}

impl From<Member> for MemberSpec {
    fn from(member: Member) -> Self {
        Self {
            name: member.name,
            client_url: member.client_url,
            peer_url: member.peer_url,
        }
    }
}
