//! The released items of `oxetcd::bootstrap`.

pub use oxetcd_lifecycle::bootstrap::{
    Contacts, PreparedMember, PreparedStandby, SeatRequest, Started, TokenDirectory, heal,
    history_limits, request_seat, restore, start,
};

pub mod local {
    pub use oxetcd_lifecycle::bootstrap::local::{
        Contacts, PreparedMember, PreparedStandby, Started, history_limits, read_standby_file,
    };
}

pub mod plan {
    pub use oxetcd_lifecycle::bootstrap::plan::{
        DataDirAction, LocalState, Plan, PlanError, Start, StartInputs, plan_start,
    };
}
