#![no_main]

#[path = "../calls.rs"]
#[allow(dead_code, reason = "one check of several")]
mod calls;
#[path = "../runtime.rs"]
#[allow(dead_code, reason = "not all checks need it")]
mod runtime;
use runtime::runtime;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| calls::http_two(bytes));
