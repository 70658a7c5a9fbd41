//! The file with the secrets of the cluster (`-peer-secret-file`).

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use oxetcd_base::cluster::secret::{InvalidSecrets, Secret};
use oxetcd_base::util::user_file;

/// The longest file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The permissions of others than the owner and the group.
const OTHERS: u32 = 0o007;

/// The secrets of the cluster: the current one, and those it replaced. Clones share their state.
#[derive(Clone, Default)]
pub struct Secrets {
    file: Option<Arc<PathBuf>>,
    current: Arc<RwLock<Vec<Secret>>>,
}

/// An unusable secrets file.
#[derive(Debug, thiserror::Error)]
pub enum SecretsError {
    /// It cannot be read.
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, io::Error),
    /// Every user of the host can read it.
    #[error("{0} is open to all users (to fix this: chmod 600 {0})")]
    OpenToAll(PathBuf),
    /// Its content is not valid.
    #[error("{0}: {1}")]
    Content(PathBuf, InvalidSecrets),
}

impl Secrets {
    /// Reads the secrets in `file`; without one there are none.
    ///
    /// # Errors
    ///
    /// [`SecretsError`].
    pub fn open(file: Option<PathBuf>) -> Result<Self, SecretsError> {
        let current = file.as_deref().map(read).transpose()?;
        Ok(Self {
            file: file.map(Arc::new),
            current: Arc::new(RwLock::new(current.unwrap_or_default())),
        })
    }

    /// Reads the file again.
    ///
    /// # Errors
    ///
    /// [`SecretsError`]; the previous secrets stay in use.
    pub fn reload(&self) -> Result<(), SecretsError> {
        self.read_again().map(|new| self.replace(new))
    }

    /// Returns the secrets that are in the file now, without using them; empty without a file.
    pub fn read_again(&self) -> Result<Vec<Secret>, SecretsError> {
        self.file
            .as_deref()
            .map_or(Ok(Vec::new()), |file| read(file))
    }

    /// Uses these secrets from now on.
    pub fn replace(&self, new: Vec<Secret>) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = new;
    }

    /// Returns the secrets, the current one first; empty without a file.
    pub fn current(&self) -> Vec<Secret> {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn read(path: &Path) -> Result<Vec<Secret>, SecretsError> {
    parse(path, &read_private(path)?)
}

/// Reads a short file that other users must not be able to read.
pub fn read_private(path: &Path) -> Result<String, SecretsError> {
    let unreadable = |error| SecretsError::Unreadable(path.to_path_buf(), error);
    let file = File::open(path).map_err(unreadable)?;
    // The open file is checked, because the path may be replaced meanwhile.
    if file.metadata().map_err(unreadable)?.mode() & OTHERS != 0 {
        return Err(SecretsError::OpenToAll(path.to_path_buf()));
    }
    user_file::read_from(file, FILE_BYTES_MAX).map_err(unreadable)
}

/// Parses the text of the file at `path`.
pub fn parse(path: &Path, text: &str) -> Result<Vec<Secret>, SecretsError> {
    let lines: Vec<&str> = text.lines().map(user_file::strip_comment).collect();
    Secret::parse_list(&lines.join("\n"))
        .map_err(|error| SecretsError::Content(path.to_path_buf(), error))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_read_again_and_must_be_closed_to_others() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("secret");
        let [old, new] = [1, 2].map(|byte| Secret::new([byte; 32]));
        let write = |text: String, mode| {
            fs::write(&path, text).expect("written");
            fs::set_permissions(&path, Permissions::from_mode(mode)).expect("set");
        };
        assert!(Secrets::open(Some(path.clone())).is_err(), "there is none");
        write(old.to_hex(), 0o600);
        let secrets = Secrets::open(Some(path.clone())).expect("a secret");
        assert_eq!(secrets.current(), std::slice::from_ref(&old));
        write(new.to_hex(), 0o644);
        let error = secrets.reload().expect_err("open to all");
        assert!(error.to_string().contains("chmod 600"), "{error}");
        write("hunter2".to_owned(), 0o640);
        let error = secrets.reload().expect_err("no secret").to_string();
        assert!(
            error.contains("line 1") && !error.contains("hunter2"),
            "{error}"
        );
        assert_eq!(secrets.current(), std::slice::from_ref(&old));
        write(format!("{}\n{}\n", new.to_hex(), old.to_hex()), 0o640);
        secrets.reload().expect("two secrets");
        assert_eq!(secrets.current(), [new, old]);
        assert!(Secrets::open(None).expect("no file").current().is_empty());
    }
}
