//! The names of members that come from etcd, where a name is any text and need not be unique.

use oxetcd_system::config::MemberConfig;
use oxetcd_system::config::values::{NAME_MAX, to_valid_name};

use crate::upstream::etcd_data::{Member, Summary};

/// Returns the name of a member in the new cluster; empty if it has never started.
pub(super) fn to_unique(member: &Member, data: &Summary) -> String {
    let name = to_valid_name(&member.name);
    let is_namesake = |other: &Member| other.id != member.id && to_valid_name(&other.name) == name;
    if name.is_empty() || !data.members.iter().any(is_namesake) {
        return name;
    }
    let suffix = format!("-{:x}", member.id);
    let mut name = name;
    while name.len() + suffix.len() > NAME_MAX {
        name.pop();
    }
    name + &suffix
}

/// Gives `config` the name for this host's member of etcd, unless the operator has chosen a new one. Returns a warning if
/// the name has to differ from that in etcd.
pub(super) fn adopt(config: &mut MemberConfig, data: &Summary) -> Option<String> {
    let own = data.members.iter().find(|one| one.id == data.member)?;
    if own.name.is_empty() || !config.can_keep_name() && config.name != to_valid_name(&own.name) {
        return None;
    }
    config.name = to_unique(own, data);
    if config.name == own.name {
        return None;
    }
    // Once there is a data directory, its name has precedence.
    config.name_chosen = false;
    Some(format!(
        "the name {:?} is not unique or not valid here, so this member is named {}; to choose another, set name",
        own.name, config.name
    ))
}
