//! `etcd`, the daemon. Under the name `etcd-discovery`, it is the discovery service.

use std::process::ExitCode;

use oxetcd_server::{discovery, server};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if discovery::is_requested() {
        discovery::main()
    } else {
        server::main()
    }
}
