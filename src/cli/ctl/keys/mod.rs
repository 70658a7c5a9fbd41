//! Commands that read and write keys: `v2` has those of the v2 API, `v3` those of etcd 3 and `etcdutl`, and `bench`
//! measures their throughput and latency.

pub(super) mod bench;
pub(super) mod v2;
pub(super) mod v3;
