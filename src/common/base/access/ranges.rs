//! Ranges of v3 keys, and the ranges that roles may use.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::{Permissions, Principal, ROOT, Rules, host_variable};

/// A range of v3 keys, spelled as in requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first key.
    pub key: Bytes,
    /// The first key after the range. Empty for `key` alone; a zero byte for no end.
    pub end: Bytes,
}

impl KeyRange {
    /// Returns the range of one key.
    pub fn single(key: Bytes) -> Self {
        let end = Bytes::new();
        Self { key, end }
    }

    /// Returns the range of the keys that begin with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        let end = match prefix.iter().rposition(|&byte| byte < 0xff) {
            Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
            None => vec![0],
        };
        let key = if prefix.is_empty() { &[0] } else { prefix };
        Self {
            key: Bytes::copy_from_slice(key),
            end: end.into(),
        }
    }

    /// Returns the range of the keys that a path of a role matches.
    pub fn of_pattern(pattern: &str) -> Self {
        match pattern.strip_suffix('*') {
            Some(prefix) => Self::prefix(prefix.as_bytes()),
            None => Self::single(Bytes::copy_from_slice(pattern.as_bytes())),
        }
    }

    /// Returns whether a bound has the text `${host}`.
    pub fn mentions_host(&self) -> bool {
        host_variable::is_in(&self.key) || host_variable::is_in(&self.end)
    }

    /// Returns whether the range is one key or a prefix with `${host}`, and has other keys for each host.
    pub fn is_template(&self) -> bool {
        host_variable::is_template(&self.key, !self.end.is_empty())
            && (self.key.split_last().zip(self.end.split_last())).is_none_or(
                |((last, key), (next, end))| key == end && last.checked_add(1) == Some(*next),
            )
    }

    /// Returns whether this range of a role has `key` for a host.
    fn contains_for(&self, host: &str, key: &[u8]) -> bool {
        if !self.is_template() {
            return self.contains(key);
        }
        let rest = host_variable::strip(&self.key, host, key);
        rest.is_some_and(|rest| rest.is_empty() || !self.end.is_empty())
    }

    /// Returns whether this range of a role alone has all keys of `wanted` for a host. `wanted` has more than one.
    fn covers_for(&self, host: &str, wanted: &Self) -> bool {
        let reaches_end = || {
            if self.is_template() {
                self.contains_for(host, &wanted.end)
                    || host_variable::strip(&self.end, host, &wanted.end)
                        .is_some_and(<[u8]>::is_empty)
            } else {
                self.is_open() || !wanted.is_open() && wanted.end <= self.end
            }
        };
        self.contains_for(host, &wanted.key) && reaches_end()
    }

    /// Returns what this range of a role is for a host.
    pub(super) fn expand(&self, host: &str) -> Cow<'_, Self> {
        if !self.is_template() {
            return Cow::Borrowed(self);
        }
        let [key, end] = [&self.key, &self.end].map(|bound| host_variable::expand(bound, host));
        Cow::Owned(Self { key, end })
    }

    /// Returns a copy that does not keep the buffer of a request in memory.
    pub fn detached(&self) -> Self {
        Self {
            key: Bytes::copy_from_slice(&self.key),
            end: Bytes::copy_from_slice(&self.end),
        }
    }

    /// Returns whether the range has no end.
    pub fn is_open(&self) -> bool {
        *self.end == [0]
    }

    /// Returns whether the range ends at or before its first key.
    pub fn is_empty(&self) -> bool {
        !self.end.is_empty() && !self.is_open() && self.end <= self.key
    }

    /// Returns the upper bound.
    pub fn end_bound(&self) -> Bound<&[u8]> {
        match &*self.end {
            [] => Bound::Included(&self.key),
            [0] => Bound::Unbounded,
            end => Bound::Excluded(end),
        }
    }

    /// Returns whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self.end_bound() {
            Bound::Included(only) => key == only,
            Bound::Unbounded => *self.key <= *key,
            Bound::Excluded(end) => *self.key <= *key && key < end,
        }
    }
}

/// The use of a range that a role is allowed, with etcd's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Permission {
    /// Ranges, comparisons and watches.
    Read = 0,
    /// Puts and deletions.
    Write = 1,
    /// Both.
    ReadWrite = 2,
}

impl Permission {
    /// Returns the permission with this number.
    pub fn from_number(number: i32) -> Option<Self> {
        [Self::Read, Self::Write, Self::ReadWrite]
            .into_iter()
            .find(|permission| *permission as i32 == number)
    }

    fn includes(self, need: Self) -> bool {
        self == need || self == Self::ReadWrite
    }
}

/// The v3 ranges of each role that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants(pub BTreeMap<String, BTreeMap<KeyRange, Permission>>);

/// New permissions for ranges of one role; `None` removes a range.
pub type RangeChanges = BTreeMap<KeyRange, Option<Permission>>;

/// The rights of one caller in the v3 keyspace.
pub enum Rights<'a> {
    /// Everything: the caller is root, or access control is off.
    All,
    /// The ranges of the caller's roles, ordered by their first key.
    Ranges(Vec<(&'a KeyRange, Permission)>),
    /// The name of a host, and the ranges of its role.
    Host(&'a str, &'a BTreeMap<KeyRange, Permission>),
}

/// The reason why a caller has no rights at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRights {
    /// The caller is no user. The ranges of `guest` are only for the users that have that role.
    Anonymous,
    /// The user was removed, or has another password.
    Expired,
}

impl Grants {
    /// Returns the ranges of a role.
    pub fn of_role(&self, role: &str) -> impl Iterator<Item = (&KeyRange, Permission)> {
        let ranges = self.0.get(role).into_iter().flatten();
        ranges.map(|(range, permission)| (range, *permission))
    }

    /// Returns the changes that grant a role the keys of some paths, and then revoke those of others.
    pub fn follow_paths(
        &self,
        role: &str,
        grant: &Permissions,
        revoke: &Permissions,
    ) -> RangeChanges {
        let change = |pattern: &String| {
            let range = KeyRange::of_pattern(pattern);
            let old = self.0.get(role).and_then(|all| all.get(&range)).copied();
            let rights = [
                (Permission::Read, &grant.read, &revoke.read),
                (Permission::Write, &grant.write, &revoke.write),
            ];
            let [read, write] = rights.map(|(right, more, less)| {
                let has = more.contains(pattern) || old.is_some_and(|old| old.includes(right));
                (has && !less.contains(pattern)).then_some(right)
            });
            let new = read
                .and(write)
                .map_or(read.or(write), |_| Some(Permission::ReadWrite));
            (new != old).then_some((range, new))
        };
        grant
            .patterns()
            .chain(revoke.patterns())
            .filter_map(change)
            .collect()
    }

    /// Returns the rights of `caller`, for whom `${host}` stands for `host_name`.
    pub fn rights<'a>(
        &'a self,
        rules: &Rules,
        caller: &Principal,
        host_name: Option<&'a str>,
    ) -> Result<Rights<'a>, NoRights> {
        let roles = match caller {
            _ if !rules.enabled => return Ok(Rights::All),
            Principal::Root => return Ok(Rights::All),
            Principal::Anonymous => return Err(NoRights::Anonymous),
            Principal::Host(host) => {
                return Ok(match host_name.zip(self.0.get(&host.role)) {
                    Some((name, ranges)) if host.role != ROOT => Rights::Host(name, ranges),
                    Some(_) | None => self.rights_of_roles(std::slice::from_ref(&host.role)),
                });
            }
            Principal::User { name, .. } => {
                let user = rules.users.get(name).filter(|_| !rules.is_outdated(caller));
                &user.ok_or(NoRights::Expired)?.roles
            }
        };
        Ok(self.rights_of_roles(roles))
    }

    /// Returns the rights of a user with these roles.
    pub fn rights_of_roles<'a, R: ?Sized>(&self, roles: &'a R) -> Rights<'_>
    where
        &'a R: IntoIterator<Item = &'a String>,
    {
        if roles.into_iter().any(|role| role == ROOT) {
            return Rights::All;
        }
        let ranges = roles.into_iter().flat_map(|role| self.of_role(role));
        let mut ranges: Vec<_> = ranges.collect();
        ranges.sort_by_key(|(range, _)| *range);
        Rights::Ranges(ranges)
    }
}

impl Rights<'_> {
    /// Returns whether the caller is root, or access control is off.
    pub fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }

    /// Returns whether one key may be read, or written.
    pub fn permits_key(&self, need: Permission, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Ranges(_) => self.granted(need).any(|range| range.contains(key)),
            Self::Host(name, ranges) => {
                select(ranges, need).any(|range| range.contains_for(name, key))
            }
        }
    }

    /// Returns whether all keys of `wanted` may be read, or written. Several ranges may cover it together.
    pub fn permits(&self, need: Permission, wanted: &KeyRange) -> bool {
        if self.is_all() || wanted.end.is_empty() || wanted.is_empty() {
            return self.permits_key(need, &wanted.key);
        }
        // The usual case needs no expanded copy of the ranges.
        if let Self::Host(name, ranges) = self
            && select(ranges, need).any(|range| range.covers_for(name, wanted))
        {
            return true;
        }
        let mut uncovered = wanted.key.clone();
        for range in self.granted(need) {
            if range.contains(&uncovered) {
                uncovered = match range.end_bound() {
                    Bound::Unbounded => return true,
                    Bound::Included(only) => [only, &[0]].concat().into(),
                    Bound::Excluded(_) => range.end.clone(),
                };
            }
        }
        !wanted.contains(&uncovered)
    }

    /// Returns the ranges that are granted for a use, ordered by their first key; none for [`Rights::All`].
    pub fn granted(&self, need: Permission) -> impl Iterator<Item = Cow<'_, KeyRange>> {
        let (literal, mut expanded) = match self {
            Self::All => (&[][..], Vec::new()),
            Self::Ranges(ranges) => (&ranges[..], Vec::new()),
            Self::Host(name, ranges) => {
                let expanded = select(ranges, need).map(|range| range.expand(name));
                (&[][..], expanded.collect())
            }
        };
        expanded.sort();
        let literal = literal.iter().filter(move |(_, has)| has.includes(need));
        literal
            .map(|(range, _)| Cow::Borrowed(*range))
            .chain(expanded)
    }
}

fn select(
    ranges: &BTreeMap<KeyRange, Permission>,
    need: Permission,
) -> impl Iterator<Item = &KeyRange> {
    (ranges.iter()).filter_map(move |(range, has)| has.includes(need).then_some(range))
}
