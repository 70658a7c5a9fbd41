//! The type tags of commands. Each encoded command starts with one of these bytes.

pub(crate) const SET: u8 = 1;
pub(crate) const CREATE: u8 = 2;
pub(crate) const CREATE_IN_ORDER: u8 = 3;
pub(crate) const UPDATE: u8 = 4;
pub(crate) const REFRESH: u8 = 5;
pub(crate) const COMPARE_AND_SWAP: u8 = 6;
pub(crate) const DELETE: u8 = 7;
pub(crate) const COMPARE_AND_DELETE: u8 = 8;
pub(crate) const EXPIRE: u8 = 9;
pub(crate) const TICK: u8 = 10;
pub(crate) const PUT_MEMBER: u8 = 11;
pub(crate) const REMOVE_MEMBER: u8 = 12;
pub(crate) const PUT_SETTINGS: u8 = 13;
pub(crate) const SET_WALL_CLOCK: u8 = 14;
pub(crate) const CHANGE_ACCESS: u8 = 15;
pub(crate) const SET_ALARM: u8 = 16;
pub(crate) const TRANSACTION: u8 = 17;
pub(crate) const ONCE: u8 = 18;
pub(crate) const REPLACE_MEMBER: u8 = 19;
pub(crate) const CHECKED: u8 = 20;
pub(crate) const RAISE_VERSION: u8 = 21;
pub(crate) const V3: u8 = 22;
pub(crate) const CHANGE_PERMITS: u8 = 23;
pub(crate) const SET_CLIENT_URLS: u8 = 24;
pub(crate) const RENEW_LEASES: u8 = 25;
pub(crate) const CHANGE_HOSTS: u8 = 26;
pub(crate) const CHANGE_RECORDS: u8 = 27;
pub(crate) const STORE_DECISION: u8 = 28;
pub(crate) const RENEW_KEYS: u8 = 29;
pub(crate) const STORE_DECISION_WITH_DELTAS: u8 = 30;
pub(crate) const SET_CAPACITY: u8 = 31;
pub(crate) const AUTHORED: u8 = 45;
pub(crate) const HISTORY: u8 = 46;
/// The tag of the note that may follow the author of a command.
pub(crate) const NOTE: u8 = 47;
