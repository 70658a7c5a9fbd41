//! Client certificates in the format that browsers import.

use std::path::{Path, PathBuf};
use std::process::Command;

use oxetcd_system::host::atomic_file::{self, PRIVATE};

use super::certificates::{CA, CERTIFICATE, KEY};
use super::secret;
use crate::Exit;

const BUNDLE: &str = "etcd.p12";
pub(super) const PASSWORD: &str = "etcd.p12.password";

/// Returns the path of the PKCS#12 file in the directory of a client.
pub(super) fn path(directory: &Path) -> PathBuf {
    directory.join(BUNDLE)
}

/// Writes the PKCS#12 file of a client, and a random password for it unless there is one.
pub(super) fn export(directory: &Path, name: &str) -> Result<(), Exit> {
    let failed = |why: String| {
        Exit::usage(format!(
            "cannot create {}: {why}",
            path(directory).display()
        ))
    };
    let write = |name, bytes: &[u8]| {
        let written = atomic_file::write(&directory.join(name), bytes, PRIVATE);
        written.map(drop).map_err(|error| failed(error.to_string()))
    };
    if !directory.join(PASSWORD).exists() {
        write(
            PASSWORD,
            format!("{:.24}\n", secret::generate()?).as_bytes(),
        )?;
    }
    let output = Command::new("openssl")
        .args([
            "pkcs12",
            "-export",
            "-in",
            CERTIFICATE,
            "-inkey",
            KEY,
            "-certfile",
            CA,
        ])
        .args(["-name", name, "-passout", &format!("file:{PASSWORD}")])
        .current_dir(directory)
        .output()
        .map_err(|error| {
            failed(format!(
                "cannot run openssl: {error}; install the package openssl"
            ))
        })?;
    if !output.status.success() {
        return Err(failed(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ));
    }
    write(BUNDLE, &output.stdout)
}
