//! Readers of etcd's files: the formats (`etcd3`), the state for a takeover or a restore (`etcd_data`), and the v2 keys for an
//! export (`data_dir`).

pub mod data_dir;
pub mod etcd3;
pub mod etcd_data;
