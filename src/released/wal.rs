//! The released items of `oxetcd::wal`.

pub use oxetcd_replication::wal::{
    Batch, Configuration, Credentials, DataDir, Destroyed, Disk, DiskFile, Dropped,
    ENTRY_BYTES_MAX, Entry, EntryKind, Founding, HardState, Identity, Intact, InvalidSnapshot,
    KEY_VERSION, LOG_VERSION, LogOptions, MEMBER_VERSION, Note, PREALLOCATED_MAX, RealDisk,
    RealFile, Recovered, SEGMENT_BYTES, SNAPSHOT_VERSION, Snapshot, SnapshotMeta, SnapshotWriter,
    StorageError, Successor, Wal, decode_snapshot, draw_member, encode_snapshot, random_bytes,
    random_number, read_intact, remove_old_snapshots, write_snapshot,
};

pub mod batch {
    pub use oxetcd_replication::wal::log::batch::{Batch, ENTRY_BYTES_MAX};
}

pub mod credentials {
    pub use oxetcd_replication::wal::identity::credentials::{Credentials, KEY_VERSION};
}

pub mod data_dir {
    pub use oxetcd_replication::wal::data_dir::{
        DataDir, Destroyed, draw_member, random_bytes, random_number,
    };

    pub mod notes {
        pub use oxetcd_replication::wal::data_dir::notes::Note;
    }
}

pub mod disk {
    pub use oxetcd_replication::wal::disk::{Disk, DiskFile};
}

pub mod entry {
    pub use oxetcd_replication::wal::log::entry::{
        Configuration, Entry, EntryKind, HardState, SnapshotMeta,
    };
}

pub mod error {
    pub use oxetcd_replication::wal::error::StorageError;
}

pub mod identity {
    pub use oxetcd_replication::wal::identity::{Founding, Identity, MEMBER_VERSION};

    pub mod credentials {
        pub use oxetcd_replication::wal::identity::credentials::{Credentials, KEY_VERSION};
    }

    pub mod successor {
        pub use oxetcd_replication::wal::identity::successor::Successor;
    }
}

pub mod intact {
    pub use oxetcd_replication::wal::log::intact::{Intact, read_intact};
}

pub mod log {
    pub use oxetcd_replication::wal::log::{LogOptions, SEGMENT_BYTES, Wal};

    pub mod batch {
        pub use oxetcd_replication::wal::log::batch::{Batch, ENTRY_BYTES_MAX};
    }

    pub mod entry {
        pub use oxetcd_replication::wal::log::entry::{
            Configuration, Entry, EntryKind, HardState, SnapshotMeta,
        };
    }

    pub mod intact {
        pub use oxetcd_replication::wal::log::intact::{Intact, read_intact};
    }

    pub mod recover {
        pub use oxetcd_replication::wal::log::recover::{Dropped, Recovered};
    }
}

pub mod notes {
    pub use oxetcd_replication::wal::data_dir::notes::Note;
}

pub mod recover {
    pub use oxetcd_replication::wal::log::recover::{Dropped, Recovered};
}

pub mod snapshot {
    pub use oxetcd_replication::wal::snapshot::{
        SNAPSHOT_VERSION, Snapshot, SnapshotWriter, remove_old_snapshots, write_snapshot,
    };
}

pub mod successor {
    pub use oxetcd_replication::wal::identity::successor::Successor;
}
