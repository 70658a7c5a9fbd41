//! The released items of `oxetcd::access`.

pub use oxetcd_base::access::{
    Caller, Change, GUEST, Need, Permissions, ROOT, Refusal, Rules, User,
};
