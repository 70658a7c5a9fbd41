//! A restore in the folder `member`, which is all that many runbooks of etcd move into the data directory. It has a name
//! of its own until its first start, so that a copy over the present `member` mixes no files.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::layout::{
    ETCD_FOLDER, INNER_FOLDER, INNER_GUARD, OWN_FOLDER, STAGED_FOLDER, has_outer_folder,
};
use oxetcd_system::config::{Defaults, MemberConfig};
use oxetcd_system::host::{Failure, private_directory};

use crate::folders::{create_guard, have_same, rename, set_aside};

/// Moves the restored folder `oxetcd` of `data_dir` into its folder `member`.
pub fn stage_restore(data_dir: &Path) -> io::Result<()> {
    private_directory::create(&data_dir.join(ETCD_FOLDER))?;
    create_guard(&data_dir.join(INNER_GUARD))?;
    rename(&data_dir.join(OWN_FOLDER), &data_dir.join(STAGED_FOLDER))
}

/// Returns the directory in which the files in `path` are after [`install_restore`].
pub fn to_installed(path: &Path) -> PathBuf {
    if path.ends_with(STAGED_FOLDER) {
        path.with_file_name(OWN_FOLDER)
    } else {
        path.to_owned()
    }
}

/// Moves a staged restore to our folder, whose earlier data is kept under another name.
///
/// # Errors
///
/// [`Failure`]: a folder is in use or belongs to another user, or the member has already run on this restore.
pub(super) fn install_restore(config: &mut MemberConfig) -> Result<(), Failure> {
    let root = &config.data_root;
    let (staged, own) = (root.join(STAGED_FOLDER), root.join(INNER_FOLDER));
    let failed = |error: io::Error| {
        let root = root.display();
        Failure::Directory(format!(
            "cannot use {root}/member: {error}. Give {root} to the user of etcd, with chown -R"
        ))
    };
    if config.data_dir != staged {
        return match fs::metadata(&staged) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(failed(error)),
            Ok(_) | Err(_) => Ok(()),
        };
    }

    let mut replaced = Vec::from_iter(own.exists().then(|| own.clone()));
    if has_outer_folder(root) {
        replaced.push(root.join(OWN_FOLDER));
    }
    fs::read(staged.join("member")).map_err(failed)?;
    for earlier in &replaced {
        // Each start changes the file `member`.
        if have_same("key", earlier, &staged) && !have_same("member", earlier, &staged) {
            return Err(Failure::Directory(format!(
                "the member in {} has already run on the restore in {staged}. To keep its writes, remove {staged}; to go back \
                 to the snapshot, restore it again",
                earlier.display(),
                staged = staged.display()
            )));
        }
    }
    let _lock = DataDir::lock(&staged)?;

    // Record the defaults now, because the files that they were chosen by are about to move.
    let defaults = if config.is_etcd3 {
        Defaults::Etcd3
    } else {
        Defaults::Own
    };
    defaults.settle(&staged).map_err(failed)?;

    // Install the restore last, because only its name shows that it replaces the others.
    for earlier in &replaced {
        set_aside(root, earlier, &staged)?;
    }
    rename(&staged, &own).map_err(failed)?;
    config.data_dir = own;
    Ok(())
}
