//! Keeps a copy of the user-data. cloud-init truncates its own file at each boot, and cannot refill it on a full disk.

use std::fs;
use std::path::Path;

use nix::sys::statvfs::statvfs;

use oxetcd_system::host::stderr;

use super::apply::Host;
use super::paths::USER_DATA_COPY;
use super::sources::Loaded;

/// The number of free blocks below which a disk counts as full. File systems refuse writes before they reach zero.
const FREE_BLOCKS_MIN: u16 = 1024;

/// Saves the applied user-data, or removes the copy if there is none. A failure only causes a warning.
pub(super) fn update(host: &Host<'_>, user_data: Option<&[u8]>) {
    if let Err(error) = host.set_private_file(USER_DATA_COPY, user_data) {
        stderr::line(format_args!(
            "etcd-cloudinit: warning: cannot update {USER_DATA_COPY}: {error}"
        ));
    }
}

/// Replaces user-data that a full disk has left empty by the copy.
///
/// A run that `has_waited` goes on using the copy, because cloud-init does not refill its file when space is freed.
pub(super) fn restore(root: &Path, loaded: &mut Loaded, has_waited: bool) {
    let original = Path::new(&loaded.name);
    let is_empty = fs::metadata(original).is_ok_and(|file| file.len() == 0);
    let is_full =
        statvfs(original).is_ok_and(|disk| disk.blocks_available() < FREE_BLOCKS_MIN.into());
    let is_lost = is_empty && (is_full || has_waited);

    let copy = root.join(USER_DATA_COPY.trim_start_matches('/'));
    if is_lost && let Ok(bytes) = fs::read(&copy) {
        if !has_waited {
            stderr::line(format_args!(
                "etcd-cloudinit: warning: {} is empty and its disk is full; using {USER_DATA_COPY}",
                loaded.name
            ));
        }
        loaded.name = copy.display().to_string();
        loaded.bytes = Some(bytes);
    }
}
