//! The released items of `oxetcd::consensus`.

pub use oxetcd_replication::consensus::{
    AppliedState, Backup, Change, DiskStatus, DriverError, End, Handle, Input, Inputs, LiveWatch,
    Metrics, Position, RaftStatus, Refused, Role, Running, Settings, Start, StartError,
    StartedWatch, V3Write, V3Written, Wakes, WatchRest, Written, command_of, commit, gather,
    run_batcher, submit_together, wall_clock,
};

pub mod change {
    pub use oxetcd_replication::consensus::change::Change;
}

pub mod clock {
    pub use oxetcd_replication::consensus::core::clock::Clock;
}

pub mod core {
    pub use oxetcd_replication::consensus::core::{Core, Recovered, WalWrite, Work};

    pub mod clock {
        pub use oxetcd_replication::consensus::core::clock::Clock;
    }

    pub mod snapshot_schedule {
        pub use oxetcd_replication::consensus::core::snapshot_schedule::SnapshotJob;
    }
}

pub mod driver {
    pub use oxetcd_replication::consensus::driver::{End, SaveSnapshot, wall_clock};

    pub mod outbox {
        pub use oxetcd_replication::consensus::driver::outbox::Outbox;
    }

    pub mod start {
        pub use oxetcd_replication::consensus::driver::start::{Running, Start};
    }
}

pub mod handle {
    pub use oxetcd_replication::consensus::handle::{Handle, PENDING_WRITES_MAX};
}

pub mod input {
    pub use oxetcd_replication::consensus::input::{
        Delivery, DriverHealth, Input, Inputs, LiveWatch, Request, StartedWatch, WatchRest,
        WatcherId,
    };
}

pub mod message {
    pub use oxetcd_replication::consensus::message::{
        Body, Forwarded, Message, RaftKind, RaftMessage,
    };
}

pub mod outbox {
    pub use oxetcd_replication::consensus::driver::outbox::Outbox;
}

pub mod settings {
    pub use oxetcd_replication::consensus::settings::Settings;
}

pub mod snapshot_schedule {
    pub use oxetcd_replication::consensus::core::snapshot_schedule::SnapshotJob;
}

pub mod start {
    pub use oxetcd_replication::consensus::driver::start::{Running, Start};
}
