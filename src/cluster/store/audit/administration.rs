//! Audit records of administrative actions. They contain no secrets: password hashes are omitted, and tokens appear by id.

use std::collections::BTreeSet;

use oxetcd_base::access::hosts::HostChange;
use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_base::access::{self, Author, Permissions};
use oxetcd_base::cluster::{Member, MemberId, PermitChange};
use oxetcd_fleet::rollout::{self, Cause, FleetRequest, Group, Restart};

use super::record::{AuditRecord, RecordClass};
pub(super) use crate::command::AdminAction;
use crate::migrate::Rule;
use crate::mvcc::Operation;
use crate::{Command, CommandId, LogEntry, Store, WallTime};

/// The maximum length of an audit record's `subject`, the text that names what was acted on. It is
/// counted in characters, and longer text is truncated.
const SUBJECT_MAX: usize = 4096;

impl AdminAction {
    pub(crate) fn new(action: &'static str, subject: &str) -> Self {
        Self {
            is_routine: false,
            action: action.to_owned(),
            subject: subject.chars().take(SUBJECT_MAX).collect(),
            message: String::new(),
        }
    }

    /// Marks the action as one that does not require root. Such actions have their own retention
    /// limits in the audit log, so that they cannot evict the records of privileged actions.
    pub(crate) fn into_routine(self) -> Self {
        Self {
            is_routine: true,
            ..self
        }
    }
}

impl Store {
    /// Returns the administrative action to record in the audit log for `entry`, if any. Call this
    /// before applying the entry.
    ///
    /// Changes of v3 permissions are recorded separately, by [`Store::record_grant`].
    pub(crate) fn describe_entry(&self, entry: &LogEntry) -> Option<AdminAction> {
        match entry {
            _ if entry.id().is_some_and(|id| self.has_applied(id)) => None,
            LogEntry::Command(stamped) => self.describe_command(&stamped.command),
            LogEntry::Permits { change, .. } => self.describe_permit_change(change),
            LogEntry::Hosts { change, .. } => self.describe_host_change(change),
            LogEntry::Records { change, .. } => self.describe_replayed_change(change),
            LogEntry::Decision { decision, .. } => decision.action.clone(),
            LogEntry::Raise { raise, .. } => Some(AdminAction::new(
                "cluster-version raise",
                &format!("to {}", raise.version),
            )),
            LogEntry::V3 { .. }
            | LogEntry::Renewals { .. }
            | LogEntry::KeyRenewals { .. }
            | LogEntry::Capacity { .. }
            | LogEntry::ClientUrls { .. }
            | LogEntry::History { .. }
            | LogEntry::Authored { .. } => None,
        }
    }

    /// Returns the action to record in the audit log for an accepted rollout or drain request, if
    /// any. The leader adds the action to the request's Raft log entry.
    pub fn describe_fleet_request(&self, request: &FleetRequest) -> Option<AdminAction> {
        match request {
            FleetRequest::Change(change) => self.describe_record_change(change),
            FleetRequest::ForcedDrain { host, reason, .. } => {
                let is_new = self.records.find_drain(host, Cause::Operator) != Some(reason);
                is_new.then(|| describe_drain(host, Cause::Operator, Some(reason)))
            }
            FleetRequest::Override { host, group } => {
                let subject = match group {
                    Some(group) => format!("{host} in {}", name_rollout(group)),
                    None => host.clone(),
                };
                Some(AdminAction::new("rollout override", &subject))
            }
            FleetRequest::Restart(request) => {
                let is_new = self.find_restart(&request.id).is_none();
                let mut action = AdminAction::new(Restart::ACTION, &name_rollout(&request.group));
                action.message.clone_from(&request.id);
                is_new.then(|| action.into_routine())
            }
            FleetRequest::Pause {
                group, is_paused, ..
            } => {
                let action = if *is_paused {
                    "rollout pause"
                } else {
                    "rollout unpause"
                };
                Some(AdminAction::new(action, &name_rollout(group)).into_routine())
            }
        }
    }

    /// Returns the paths that the history shows as granted to a role since it was last removed. A grant is missing if
    /// its record has left the history.
    pub fn list_recorded_grants(&self, role: &str) -> Permissions {
        let mut granted = Permissions::default();
        let prefix = format!("{role}: ");

        for change in self.list_changes_after(0) {
            if change.action == "role remove" && change.subject == role {
                granted = Permissions::default();
            }
            if !matches!(change.action.as_str(), "role add" | "role change") {
                continue;
            }

            let details = change.subject.strip_prefix(&prefix).unwrap_or_default();
            for detail in details.split("; ") {
                for (label, paths) in [
                    ("grant read ", &mut granted.read),
                    ("grant write ", &mut granted.write),
                ] {
                    if let Some(list) = detail.strip_prefix(label) {
                        paths.extend(list.split(", ").map(String::from));
                    }
                }
            }
        }
        granted
    }

    pub(super) fn find_restart(&self, id: &str) -> Option<&Restart> {
        self.records.state().find_restart(id)
    }

    /// Records an administrative action. Returns the record's ID, or `None` below cluster version 5, which has no audit log.
    pub(crate) fn record_action(
        &mut self,
        done: AdminAction,
        author: Option<&Author>,
        id: Option<CommandId>,
    ) -> Option<u64> {
        if !self.follows(Rule::ActionsAreRecorded) {
            return None;
        }

        let record = AuditRecord {
            class: if done.is_routine {
                RecordClass::Routine
            } else {
                RecordClass::Administration
            },
            author: self.resolve_author(author, id),
            action: done.action,
            subject: done.subject,
            message: done.message,
            ..AuditRecord::default()
        };
        Some(self.append_record(record))
    }

    /// Adds an audit record if the v3 `operation` has granted or revoked a role's permission.
    /// Ignores all other operations.
    pub(crate) fn record_grant(
        &mut self,
        operation: &Operation,
        author: &Author,
        id: Option<CommandId>,
    ) {
        let Operation::SetPermission {
            role,
            range,
            permission,
        } = operation
        else {
            return;
        };

        let verb = match permission {
            Some(Permission::Read) => "grant read",
            Some(Permission::Write) => "grant write",
            Some(Permission::ReadWrite) => "grant readwrite",
            None => "revoke",
        };
        let key = range.key.escape_ascii();
        let end = range.end.escape_ascii();
        let subject = if range.end.is_empty() {
            format!("{role}: {verb} v3:{key}")
        } else if *range == KeyRange::prefix(&range.key) {
            format!("{role}: {verb} v3:{key}*")
        } else {
            format!("{role}: {verb} v3:[{key}, {end})")
        };

        self.record_action(AdminAction::new("role change", &subject), Some(author), id);
    }

    /// Records in the audit log that `member` has started a new cluster from a backup, or from what is left of damaged data.
    pub fn record_restore(&mut self, member: &str, now: WallTime) {
        let skipped = self.skip_ids(self.audit.last_id, now);
        self.record_new_cluster("restore", member, now, skipped);
    }

    /// Records in the audit log that `member` has survived its cluster, and has started a new one.
    pub fn record_recovery(&mut self, member: &str, now: WallTime) {
        let skipped = self.skip_missed_ids(self.audit.last_id, now);
        self.record_new_cluster("force-new-cluster", member, now, skipped);
    }

    /// Records the start of a new cluster. Its record IDs follow `skipped`, so that no ID of the old cluster is reused.
    fn record_new_cluster(
        &mut self,
        action: &'static str,
        member: &str,
        now: WallTime,
        skipped: u64,
    ) {
        self.doubt_all_assignments();
        let last = std::mem::replace(&mut self.audit.last_id, skipped);

        let author = Author {
            by: format!("member {member}"),
            ..Author::of_member(now.as_nanos() / 1_000_000_000)
        };
        let subject = match last {
            0 => "of data without a history".to_owned(),
            last => format!("of the data up to change {last}"),
        };
        self.record_action(AdminAction::new(action, &subject), Some(&author), None);
    }

    fn describe_command(&self, command: &Command) -> Option<AdminAction> {
        let locate = |member: &Member| format!("{} at {}", member.name, member.peer_url);

        let (action, subject) = match command {
            Command::ChangeAccess(change) => describe_access_change(change),
            Command::PutMember(member) => match self.member(member.id) {
                Some(known) if known == member => return None,
                Some(_) => ("member update", locate(member)),
                None => ("member join", locate(member)),
            },
            Command::ReplaceMember { member, .. } => ("member replace", locate(member)),
            Command::RemoveMember { id, .. } => ("member remove", self.name_member(*id)),
            Command::PutSettings(json) => ("config set", String::from_utf8_lossy(json).into()),
            Command::SetAlarm(change) if !change.is_active => {
                let member = self.name_member(change.member);
                (
                    "alarm disarm",
                    format!("{} of {member}", change.alarm.name()),
                )
            }
            Command::Set { .. }
            | Command::Create { .. }
            | Command::CreateInOrder { .. }
            | Command::Update { .. }
            | Command::Refresh { .. }
            | Command::CompareAndSwap { .. }
            | Command::Delete { .. }
            | Command::CompareAndDelete { .. }
            | Command::Transaction(_)
            | Command::Once { .. }
            | Command::Checked { .. }
            | Command::Expire
            | Command::Tick
            | Command::SetWallClock { .. }
            | Command::SetAlarm(_) => return None,
        };

        Some(AdminAction::new(action, subject.trim_end()))
    }

    fn describe_permit_change(&self, change: &PermitChange) -> Option<AdminAction> {
        Some(match change {
            PermitChange::Put(permit) => AdminAction::new(
                (self.permit(permit.id)).map_or("member add", |_| "member update"),
                &format!("{} at {}", permit.id, permit.peer_urls.join(",")),
            ),
            PermitChange::Promote(id) => AdminAction::new("member promote", &self.name_member(*id)),
            PermitChange::Hold(_) | PermitChange::Mark => return None,
        })
    }

    fn describe_host_change(&self, change: &HostChange) -> Option<AdminAction> {
        Some(match change {
            HostChange::Secure(roles) if !self.is_secured() => {
                let names = roles.keys().cloned().collect();
                let subject = join_details("for managed TLS", [list("roles", &names)].into());
                AdminAction::new("auth enable", &subject)
            }
            HostChange::Enrol {
                name, enrolment, ..
            } => {
                let role = &enrolment.identity.role;
                let key = enrolment.identity.key.to_hex();
                let subject = format!("{name}: role {role}; key {key:.16}");
                match enrolment.token {
                    Some(id) => AdminAction::new("host enrol", &format!("{subject}; token {id}"))
                        .into_routine(),
                    None => AdminAction::new("host add", &subject),
                }
            }
            HostChange::Revoke(name) => AdminAction::new("host revoke", name),
            HostChange::Forget(name)
                if self.follows(Rule::DeparturesAreRoutine)
                    && self.hosts.get(name).is_some_and(|host| host.is_ephemeral()) =>
            {
                AdminAction::new("host forget", name).into_routine()
            }
            HostChange::Forget(name) => AdminAction::new("host forget", name),
            HostChange::RevokeToken(id) => AdminAction::new("token revoke", &id.to_string()),
            HostChange::RecordToken(key, id, _) => {
                let (name, _) = self.hosts.find(*key).ok()?;
                AdminAction::new("token use", &format!("{id} by {name}")).into_routine()
            }
            HostChange::RecordCas(cas) => {
                let dropped = self.hosts.cas.list_superseded(cas);
                if dropped.is_empty() {
                    return None;
                }
                let ids = Vec::from_iter(dropped.iter().map(ToString::to_string));
                AdminAction::new("secret drop", &format!("CA {}", ids.join(", ")))
            }
            HostChange::ReplaceCas { current, .. } => {
                AdminAction::new("secret replace", &format!("new CA {current}"))
            }
            HostChange::Secure(_)
            | HostChange::Confirm(..)
            | HostChange::RecordUse(_)
            | HostChange::RecordCertificate(..) => return None,
        })
    }

    fn describe_record_change(&self, change: &rollout::Change) -> Option<AdminAction> {
        use rollout::Change;
        let find_drain = |host: &str, cause| self.records.find_drain(host, cause);

        Some(match change {
            Change::Resume { group, .. } => {
                AdminAction::new("rollout resume", &name_rollout(group))
            }
            Change::Release { group, host, .. } => AdminAction::new(
                "rollout release",
                &format!("{host} in {}", name_rollout(group)),
            ),
            Change::Drain {
                host,
                cause,
                reason,
                ..
            } if reason.as_ref() != find_drain(host, *cause) => {
                describe_drain(host, *cause, reason.as_deref())
            }
            Change::Reboot(request) if find_drain(&request.host, Cause::Reboot).is_none() => {
                describe_drain(&request.host, Cause::Reboot, Some(request.reason.as_ref()?))
            }
            Change::ReleaseHost { host, .. } => AdminAction::new("rollout release", host),
            // Record this only for a host that is not enrolled. An enrolled host's revocation or
            // removal gets its own audit record.
            Change::Forget(host) if self.hosts.get(host).is_none() => {
                AdminAction::new("host forget", host)
            }
            Change::Step { .. }
            | Change::Drain { .. }
            | Change::Forget(_)
            | Change::Reboot(_)
            | Change::Probe(_) => return None,
        })
    }

    fn name_member(&self, id: MemberId) -> String {
        (self.member(id)).map_or_else(|| id.to_string(), |member| member.name.clone())
    }
}

fn name_rollout(group: &Group) -> String {
    format!("{} (hook {})", group.label(), group.hook)
}

fn describe_drain(host: &str, cause: Cause, reason: Option<&str>) -> AdminAction {
    let mut action = match (cause, reason) {
        (Cause::Operator, Some(_)) => AdminAction::new("host drain", host),
        (Cause::Operator, None) => AdminAction::new("host resume", host),
        (Cause::Reboot, Some(_)) => AdminAction::new("reboot drain", host).into_routine(),
        (Cause::Reboot, None) => AdminAction::new("reboot end", host).into_routine(),
    };
    action.message = reason.unwrap_or_default().to_owned();
    action
}

fn describe_access_change(change: &access::Change) -> (&'static str, String) {
    use access::Change;
    let list_paths = |verb: &str, paths: &Permissions| {
        vec![
            list(&format!("{verb} read"), &paths.read),
            list(&format!("{verb} write"), &paths.write),
        ]
    };

    let (action, name, details) = match change {
        Change::Enable => return ("auth enable", String::new()),
        Change::Disable => return ("auth disable", String::new()),
        Change::CreateUser { name, roles, .. } => ("user add", name, vec![list("grant", roles)]),
        Change::UpdateUser {
            name,
            password,
            grant,
            revoke,
        } => {
            let password = password.as_ref().map(|_| "new password".to_owned());
            let details = vec![password, list("grant", grant), list("revoke", revoke)];
            ("user change", name, details)
        }
        Change::RemoveUser(name) => ("user remove", name, Vec::new()),
        Change::CreateRole { name, permissions } => {
            ("role add", name, list_paths("grant", permissions))
        }
        Change::UpdateRole {
            name,
            grant,
            revoke,
        } => {
            let details = [list_paths("grant", grant), list_paths("revoke", revoke)];
            ("role change", name, details.concat())
        }
        Change::RemoveRole(name) => ("role remove", name, Vec::new()),
    };
    (action, join_details(name, details))
}

fn list(label: &str, items: &BTreeSet<String>) -> Option<String> {
    let items: Vec<&str> = items.iter().map(String::as_str).collect();
    (!items.is_empty()).then(|| format!("{label} {}", items.join(", ")))
}

fn join_details(name: &str, details: Vec<Option<String>>) -> String {
    let details: Vec<String> = details.into_iter().flatten().collect();
    if details.is_empty() {
        return name.to_owned();
    }
    format!("{name}: {}", details.join("; "))
}
