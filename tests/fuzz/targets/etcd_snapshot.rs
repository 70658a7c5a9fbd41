#![no_main]

#[path = "../etcd_files.rs"]
mod etcd_files;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| etcd_files::snapshot(bytes));
