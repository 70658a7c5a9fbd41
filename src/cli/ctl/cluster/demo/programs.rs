//! Finds the programs of the demo. It never searches `PATH`, which may lead to another project's etcd.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use oxetcd_system::host::{client_name, stderr};

use crate::Exit;

pub(super) struct Programs {
    pub(super) etcd: PathBuf,
    pub(super) etcdctl: PathBuf,
}

impl Programs {
    /// Returns this program and the `etcd` beside it.
    pub(super) fn find() -> Result<Self, Exit> {
        let etcdctl = env::current_exe().map_err(Exit::cannot("find", "the path of etcdctl"))?;
        if etcdctl.ends_with(client_name::UNIQUE) {
            // The program beside that of the package oxetcd-client may be another etcd.
            return Err(Exit::usage(
                "the demo needs the daemon, which the package oxetcd-client lacks: run it from the source, or from the package oxetcd",
            ));
        }
        let etcd = etcdctl.with_file_name("etcd");

        // `cargo run` builds only one program, so the daemon may be missing or outdated.
        if let Some(mut cargo) = plan_build(&etcdctl) {
            stderr::line("$ cargo build --bin etcd");
            if !cargo.status().is_ok_and(|status| status.success()) {
                return Err(Exit::usage(
                    "cannot build etcd: run cargo build, and try again",
                ));
            }
        }

        if !etcd.is_file() {
            return Err(Exit::usage(format!(
                "the demo needs {}, which is missing: install all programs of oxetcd, or run cargo build",
                etcd.display()
            )));
        }
        Ok(Self { etcd, etcdctl })
    }

    /// Returns where the manual of these programs is.
    pub(super) fn locate_manual(&self) -> &'static str {
        if self.etcdctl.starts_with("/usr/bin") {
            "/usr/share/doc/oxetcd"
        } else {
            "the source directory"
        }
    }
}

/// Returns the command that builds `etcd` beside `etcdctl`, if Cargo has started this process.
fn plan_build(etcdctl: &Path) -> Option<Command> {
    if env::var_os("CARGO_PKG_NAME")? != "oxetcd" {
        return None;
    }

    let output = etcdctl.parent()?;
    let profile = match output.file_name()? {
        name if name == "debug" => OsStr::new("dev"),
        name => name,
    };
    let mut cargo = Command::new(env::var_os("CARGO")?);
    cargo
        .args(["build", "--bin", "etcd", "--profile"])
        .arg(profile);
    cargo
        .arg("--manifest-path")
        .arg(env::var_os("CARGO_MANIFEST_PATH")?);
    cargo.arg("--target-dir").arg(output.parent()?);

    // Build scripts, such as that of ring, watch these variables, so Cargo would rebuild everything.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    Some(cargo)
}
