#![no_main]

#[path = "../etcd_snapshot.rs"]
mod etcd_snapshot;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| etcd_snapshot::patched(bytes));
