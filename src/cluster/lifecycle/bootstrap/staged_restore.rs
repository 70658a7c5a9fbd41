//! The copy of a restore in the folder `member`, which is all that many runbooks of etcd move into the data directory.
//! The first start puts it in the place of our folder.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use tracing::warn;

use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::{Defaults, MemberConfig, OWN_FOLDER, REPLACED_PREFIX, STAGED_FOLDER};
use oxetcd_system::host::Failure;
use oxetcd_system::host::atomic_file::sync_directory_of;

/// Copies the restored files of `data_dir` into its folder `member`.
pub fn stage_restore(data_dir: &Path) -> io::Result<()> {
    let (partial, staged) = (data_dir.join("partial"), data_dir.join(STAGED_FOLDER));
    copy_folder(&data_dir.join(OWN_FOLDER), &partial)?;
    fs::create_dir_all(&staged)?;
    fs::rename(&partial, &staged)?;
    sync_directory_of(&staged)?;
    sync_directory_of(&partial)
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        // A snapshot is large, and never changes.
        let can_link = source.extension() == Some("snap".as_ref());
        if source.is_dir() {
            copy_folder(&source, &target)?;
        } else if !can_link || fs::hard_link(&source, &target).is_err() {
            fs::copy(&source, &target)?;
            File::open(&target)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

/// Returns the directory in which the files in `path` are after [`install_restore`].
pub fn to_installed(path: &Path) -> PathBuf {
    let above = path.ancestors().nth(2);
    let above = above.filter(|_| path.ends_with(STAGED_FOLDER));
    above.map_or_else(|| path.to_owned(), |above| above.join(OWN_FOLDER))
}

/// Moves a staged restore to our folder, whose earlier data is kept under another name.
///
/// # Errors
///
/// [`Failure`]: a folder is in use or belongs to another user, or the member has already run on this restore.
pub fn install_restore(config: &mut MemberConfig) -> Result<(), Failure> {
    let own = to_installed(&config.data_dir);
    let Some(above) = own.parent() else {
        return Ok(());
    };
    let staged = above.join(STAGED_FOLDER);
    let failed = |error: io::Error| {
        let above = above.display();
        Failure::Directory(format!(
            "cannot use {above}/member, which may hold a restore: {error}. Give {above} to the user of etcd, with chown -R"
        ))
    };
    if own == config.data_dir {
        let may_be_replaced = config.etcd_files.is_some() && DataDir::is_used(&own);
        return match fs::metadata(&staged) {
            Err(error) if may_be_replaced && error.kind() == ErrorKind::PermissionDenied => {
                Err(failed(error))
            }
            Ok(_) | Err(_) => Ok(()),
        };
    }
    let is_same = |name: &str| -> Result<bool, Failure> {
        let restored = fs::read(staged.join(name)).map_err(failed)?;
        Ok(fs::read(own.join(name)).is_ok_and(|found| found == restored))
    };
    // Each start changes this file.
    let is_duplicate = is_same("member")?;
    if !is_duplicate && is_same("key")? {
        return Err(Failure::Directory(format!(
            "the member in {own} has already run on the restore in {above}/member. To keep its writes, remove {above}/member; \
             to go back to the snapshot, restore it again",
            own = own.display(),
            above = above.display()
        )));
    }
    let _staged_lock = DataDir::lock(&staged)?;

    // Record the defaults now, because the files that they were chosen by are about to move.
    let defaults = if config.is_etcd3 {
        Defaults::Etcd3
    } else {
        Defaults::Own
    };
    defaults.settle(&staged).map_err(failed)?;

    if own.exists() {
        let _own_lock = DataDir::lock(&own)?;
        let now = jiff::Timestamp::now().as_millisecond();
        let aside = above.join(format!("{REPLACED_PREFIX}{now}"));
        fs::rename(&own, &aside).map_err(failed)?;
        if !is_duplicate || fs::remove_dir_all(&aside).is_err() {
            warn!(kept_in = %aside.display(), "a restore replaces the data of this member");
        }
    }
    fs::rename(&staged, &own).map_err(failed)?;
    sync_directory_of(&staged).map_err(failed)?;
    // It stays if it also has files of etcd.
    let _ = fs::remove_dir(above.join("member"));
    sync_directory_of(&own).map_err(failed)?;
    config.data_dir = own;
    Ok(())
}
