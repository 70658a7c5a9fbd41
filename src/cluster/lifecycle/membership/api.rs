//! The endpoints of the peer port: every path, the JSON of the member list, and the status of each refusal. Responses on links
//! have the same JSON and statuses. Both the server and the client use what is here.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use oxetcd_base::cluster::{
    AdmissionChain, ClusterId, InvalidAddress, InvalidSettings, JoinAnswer, Member, MemberId,
    MemberList, PublicKey, Refusal, RefusalKind, Settings, SignedAdmission, peer_address,
};
use oxetcd_replication::transport::PROTOCOL_VERSION;

/// The longest name of a member, as for `-name`.
const NAME_BYTES_MAX: usize = 250;

/// The longest URL, and how much of a message from another member is shown.
const TEXT_BYTES_MAX: usize = 1024;

const MEMBER_LIST: &str = "/oxetcd/roster";
const SETTINGS: &str = "/v2/admin/config";
const MEMBERS: &str = "/v2/admin/machines";
const STATUS: &str = "/v2/admin/status";

/// The endpoint with the state of a host in the takeover from etcd, or in a restore on several hosts.
pub const TAKEOVER_PATH: &str = "/oxetcd/takeover";

/// An endpoint of the peer port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerPage<'a> {
    /// The [`MemberList`], as JSON, which standbys ask for.
    MemberList,
    /// This member's name.
    Name,
    /// The version of 0.4's peer protocol.
    Version,
    /// Whether this member speaks the given version of 0.4's peer protocol.
    VersionCheck(&'a str),
    /// The URL of this member's client port.
    ClientUrl,
    /// The cluster's settings.
    Settings,
    /// All members.
    Members,
    /// The member with this name.
    Member(&'a str),
    /// The removal of the member with this name.
    Remove(&'a str),
    /// The store's hash.
    Hash,
    /// This member's status.
    Status,
}

impl<'a> PeerPage<'a> {
    /// The path of [`PeerPage::Status`].
    pub const STATUS_PATH: &'static str = STATUS;

    /// Returns the endpoint at a clean path.
    pub fn parse(path: &'a str) -> Option<Self> {
        Some(match path {
            "/name" => Self::Name,
            "/version" => Self::Version,
            "/etcdURL" => Self::ClientUrl,
            "/hash" => Self::Hash,
            MEMBER_LIST => Self::MemberList,
            SETTINGS => Self::Settings,
            MEMBERS => Self::Members,
            STATUS => Self::Status,
            _ => {
                return part(path, "/v2/admin/machines/", "")
                    .map(Self::Member)
                    .or_else(|| part(path, "/remove/", "").map(Self::Remove))
                    .or_else(|| part(path, "/version/", "/check").map(Self::VersionCheck));
            }
        })
    }

    /// Returns the path of a member's endpoint, escaped for a request.
    pub fn member_path(name: &str) -> String {
        let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
        format!("{MEMBERS}/{name}")
    }

    /// Returns the path of the settings endpoint.
    pub fn settings_path() -> String {
        SETTINGS.to_owned()
    }
}

/// Returns the path of the member list endpoint.
pub const fn member_list_path() -> &'static str {
    MEMBER_LIST
}

/// Returns the one part of the path between `before` and `after`.
pub fn part<'a>(path: &'a str, before: &str, after: &str) -> Option<&'a str> {
    let part = path.strip_circumfix(before, after)?;
    (!part.is_empty() && !part.contains('/')).then_some(part)
}

/// Returns the status of a refusal, on all endpoints of the peer port.
pub const fn to_status(kind: RefusalKind) -> u16 {
    match kind {
        RefusalKind::NotLeader => 307,
        RefusalKind::Invalid => 400,
        RefusalKind::Unproved => 401,
        RefusalKind::Full => 403,
        RefusalKind::UnknownMember => 404,
        RefusalKind::Conflict => 409,
        RefusalKind::Removed => 410,
        RefusalKind::ForeignCluster => 412,
        RefusalKind::Unavailable => 503,
    }
}

/// Returns the kind of refusal with this status; none if no refusal has it.
pub(crate) fn from_status(status: u16) -> Option<RefusalKind> {
    const KINDS: [RefusalKind; 9] = [
        RefusalKind::NotLeader,
        RefusalKind::Invalid,
        RefusalKind::Unproved,
        RefusalKind::Full,
        RefusalKind::UnknownMember,
        RefusalKind::Conflict,
        RefusalKind::Removed,
        RefusalKind::ForeignCluster,
        RefusalKind::Unavailable,
    ];
    KINDS.into_iter().find(|kind| to_status(*kind) == status)
}

/// Invalid data from another member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// Invalid JSON, with the reason.
    #[error("{0}")]
    Json(String),
    /// It is of another version of the peer protocol.
    #[error("version {0} of the peer protocol")]
    Version(u64),
    /// The name of a member.
    #[error("{0:?} is not a valid member name")]
    Name(String),
    /// The id of a member.
    #[error("{0:?} is not a valid member id")]
    MemberId(String),
    /// The key of a member, or the signature of an admission.
    #[error("{0:?} is not a valid key or signature")]
    Key(String),
    /// The id of a cluster.
    #[error("{0:?} is not a valid cluster id")]
    ClusterId(String),
    /// The client URL of a member.
    #[error("{0:?} is not a valid client URL")]
    ClientUrl(String),
    /// The peer URL of a member, and why.
    #[error("the peer URL {0}")]
    PeerUrl(InvalidAddress),
    /// The cluster's settings, and why.
    #[error("{0}")]
    Settings(InvalidSettings),
    /// The response to a request to join does not list the member that joins.
    #[error("this member is not in the member list")]
    NotListed,
}

impl From<serde_json::Error> for Malformed {
    fn from(error: serde_json::Error) -> Self {
        Self::Json(error.to_string())
    }
}

#[derive(Serialize, Deserialize)]
struct MemberJson {
    id: String,
    key: String,
    name: String,
    client_url: String,
    peer_url: String,
}

#[derive(Serialize, Deserialize)]
struct JoinResponseJson {
    cluster: String,
    members: Vec<MemberJson>,
    admissions: Vec<AdmissionJson>,
}

#[derive(Serialize, Deserialize)]
struct AdmissionJson {
    by: String,
    key: String,
    signature: String,
}

#[derive(Serialize, Deserialize)]
struct RefusalJson {
    message: String,
    /// The leader's peer URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    /// The members of a cluster that is full.
    #[serde(skip_serializing_if = "Option::is_none")]
    roster: Option<MemberListJson>,
}

#[derive(Serialize, Deserialize)]
struct MemberListJson {
    oxetcd: u64,
    cluster: String,
    members: Vec<MemberJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    settings: Value,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    vacancy: bool,
}

/// Encodes the response to a member that was admitted.
pub(crate) fn encode_join_answer(response: &JoinAnswer) -> Vec<u8> {
    let admissions = response.admissions.admissions().iter();
    to_json(&JoinResponseJson {
        cluster: response.cluster.to_string(),
        members: response.members.iter().map(to_member_json).collect(),
        admissions: admissions
            .map(|admission| AdmissionJson {
                by: admission.by.to_string(),
                key: admission.key.to_string(),
                signature: admission.signature_hex(),
            })
            .collect(),
    })
}

/// Decodes the response to the member that `is_asking` accepts.
///
/// # Errors
///
/// [`Malformed`]: it is not the JSON of a response, or [`Malformed::NotListed`].
pub(super) fn decode_admission(
    body: &[u8],
    is_asking: impl Fn(&Member) -> bool,
) -> Result<JoinAnswer, Malformed> {
    let response: JoinResponseJson = serde_json::from_slice(body)?;
    let response = JoinAnswer {
        cluster: parse_cluster_id(&response.cluster)?,
        members: from_members_json(response.members)?,
        admissions: from_admissions_json(response.admissions)?,
    };
    if response.members.iter().any(is_asking) {
        Ok(response)
    } else {
        Err(Malformed::NotListed)
    }
}

/// Encodes a refusal for a response on a link. Its status is [`to_status`] of its kind.
pub(crate) fn encode_refusal(refusal: &Refusal) -> Vec<u8> {
    let leader = if let Refusal::NotLeader { leader } = refusal {
        leader.clone()
    } else {
        None
    };
    let roster = if let Refusal::Full(list) = refusal {
        Some(to_member_list_json(list))
    } else {
        None
    };
    to_json(&RefusalJson {
        message: refusal.to_string(),
        leader,
        roster,
    })
}

/// Decodes a refusal in a response on a link; none if it is not one.
pub fn decode_refusal(status: u16, body: &[u8]) -> Option<Refusal> {
    let json: RefusalJson = serde_json::from_slice(body).ok()?;
    let kind = from_status(status).unwrap_or(RefusalKind::Invalid);
    let list = json
        .roster
        .and_then(|list| from_member_list_json(list).ok());
    let reported = |kind| Refusal::Reported {
        kind,
        message: to_printable(&json.message),
    };
    Some(match (kind, list) {
        (RefusalKind::Removed, _) => Refusal::Removed,
        (RefusalKind::NotLeader, _) => match json.leader {
            Some(leader) => Refusal::NotLeader {
                leader: Some(leader),
            },
            None => reported(RefusalKind::Unavailable),
        },
        (RefusalKind::Full, Some(list)) => Refusal::Full(Box::new(list)),
        (kind, _) => reported(kind),
    })
}

/// Encodes a member list.
pub fn encode_member_list(list: &MemberList) -> Vec<u8> {
    to_json(&to_member_list_json(list))
}

/// Decodes a member list.
///
/// # Errors
///
/// [`Malformed`]: it is not the JSON of a member list, or of another version.
pub fn decode_member_list(json: &[u8]) -> Result<MemberList, Malformed> {
    from_member_list_json(serde_json::from_slice(json)?)
}

fn version() -> u64 {
    PROTOCOL_VERSION.into()
}

/// Encodes a value as JSON, with a final newline.
fn to_json(value: &impl Serialize) -> Vec<u8> {
    // Strings and numbers always make JSON; the other side would refuse an empty body.
    let mut body = serde_json::to_vec(value).unwrap_or_default();
    body.push(b'\n');
    body
}

/// Removes control characters from a peer's text, and truncates it.
fn to_printable(text: &str) -> String {
    let printable = text.chars().filter(|c| !c.is_control());
    printable.take(TEXT_BYTES_MAX).collect()
}

fn to_member_json(member: &Member) -> MemberJson {
    MemberJson {
        id: member.id.to_string(),
        key: member.key.to_string(),
        name: member.name.clone(),
        client_url: member.client_url.clone(),
        peer_url: member.peer_url.clone(),
    }
}

fn from_member_json(json: MemberJson) -> Result<Member, Malformed> {
    let id = parse_id(&json.id).and_then(MemberId::new);
    check_member(Member {
        id: id.ok_or(Malformed::MemberId(json.id))?,
        key: parse_key(json.key)?,
        name: json.name,
        client_url: json.client_url,
        peer_url: json.peer_url,
    })
}

/// Checks the name and the addresses that another host gives.
///
/// # Errors
///
/// [`Malformed::Name`], [`Malformed::ClientUrl`] or [`Malformed::PeerUrl`].
pub(super) fn check_member(member: Member) -> Result<Member, Malformed> {
    let Member {
        name, client_url, ..
    } = &member;
    // It becomes a key below /_etcd/machines, so it must be one part of a path.
    if matches!(name.as_str(), "" | "." | "..")
        || name.len() > NAME_BYTES_MAX
        || name.contains(|c: char| c == '/' || c.is_control())
    {
        return Err(Malformed::Name(member.name));
    }
    let after_scheme = client_url
        .strip_prefix("http://")
        .or_else(|| client_url.strip_prefix("https://"));
    let has_host = after_scheme.is_some_and(|rest| peer_address(rest).is_ok());
    let is_blank = |c: char| c.is_control() || c.is_whitespace();
    if !has_host || client_url.len() > TEXT_BYTES_MAX || client_url.contains(is_blank) {
        return Err(Malformed::ClientUrl(member.client_url));
    }
    peer_address(&member.peer_url).map_err(Malformed::PeerUrl)?;
    Ok(member)
}

fn from_admissions_json(admissions: Vec<AdmissionJson>) -> Result<AdmissionChain, Malformed> {
    let from_json = |json: AdmissionJson| -> Result<_, Malformed> {
        let by = parse_id(&json.by).and_then(MemberId::new);
        let signature = SignedAdmission::parse_signature(&json.signature);
        Ok(SignedAdmission {
            by: by.ok_or(Malformed::MemberId(json.by))?,
            key: parse_key(json.key)?,
            signature: signature.ok_or(Malformed::Key(json.signature))?,
        })
    };
    let admissions = admissions
        .into_iter()
        .map(from_json)
        .collect::<Result<_, _>>()?;
    AdmissionChain::new(admissions).ok_or_else(|| Malformed::Json("too many admissions".to_owned()))
}

fn parse_key(text: String) -> Result<PublicKey, Malformed> {
    PublicKey::parse(&text).ok_or(Malformed::Key(text))
}

fn from_members_json(members: Vec<MemberJson>) -> Result<Vec<Member>, Malformed> {
    members.into_iter().map(from_member_json).collect()
}

fn to_member_list_json(list: &MemberList) -> MemberListJson {
    MemberListJson {
        oxetcd: version(),
        cluster: list.cluster.to_string(),
        members: list.members.iter().map(to_member_json).collect(),
        leader: list.leader.map(|id| id.to_string()),
        settings: serde_json::from_str(&list.settings.to_string()).unwrap_or_default(),
        vacancy: list.has_vacancy,
    }
}

fn from_member_list_json(json: MemberListJson) -> Result<MemberList, Malformed> {
    if json.oxetcd != version() {
        return Err(Malformed::Version(json.oxetcd));
    }
    let leader = json.leader.as_deref().and_then(parse_id);
    let settings = json.settings.to_string();
    Ok(MemberList {
        cluster: parse_cluster_id(&json.cluster)?,
        members: from_members_json(json.members)?,
        leader: leader.and_then(MemberId::new),
        settings: Settings::default()
            .with_changes(settings.as_bytes())
            .map_err(Malformed::Settings)?,
        has_vacancy: json.vacancy,
    })
}

fn parse_cluster_id(id: &str) -> Result<ClusterId, Malformed> {
    parse_id(id)
        .and_then(ClusterId::new)
        .ok_or_else(|| Malformed::ClusterId(id.to_owned()))
}

/// Parses sixteen hex digits.
fn parse_id(text: &str) -> Option<u64> {
    let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex.then(|| u64::from_str_radix(text, 16).ok()).flatten()
}

#[cfg(test)]
#[path = "api_tests.rs"]
mod tests;
