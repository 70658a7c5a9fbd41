//! The real disk: files below one directory of the file system.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use nix::errno::Errno;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::presence::Location;
use super::reclaim;
use super::{Disk, DiskFile};

/// The number of spare descriptors: a new file and its directory are open at the same time.
const SPARE_FILES: usize = 4;

/// Descriptors that are closed when the process may open no more files. Its limit can be lowered while it runs; then clients
/// have all the others, and a log without its next file ends the process.
static SPARE: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Open a file or a list of files, with spare descriptors if there are no others.
fn open_with_spare<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let mut spare = SPARE.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match open() {
            Err(error) if error.raw_os_error() == Some(Errno::EMFILE as i32) => {
                if spare.pop().is_none() {
                    return Err(error);
                }
            }
            opened => {
                while spare.len() < SPARE_FILES
                    && let Ok(file) = File::open("/dev/null")
                {
                    spare.push(file);
                }
                return opened;
            }
        }
    }
}

/// A directory of the file system.
#[derive(Clone, Debug)]
pub struct RealDisk {
    root: PathBuf,
}

/// A file in it.
#[derive(Debug)]
pub struct RealFile(File);

impl RealDisk {
    /// The files below `root`, which must exist.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// The path of the directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() {
            self.root.clone()
        } else {
            self.root.join(name)
        }
    }
}

impl Disk for RealDisk {
    type File = RealFile;

    fn path_of(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    fn make_folder(&self, folder: &str) -> io::Result<()> {
        match DirBuilder::new().mode(0o700).create(self.path(folder)) {
            Ok(()) => self.sync_folder(""),
            // It may have been created without being synced.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => self.sync_folder(""),
            Err(error) => Err(error),
        }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let status = nix::sys::statvfs::statvfs(&self.root)?;
        Ok(status.blocks_available() * status.fragment_size())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in open_with_spare(|| fs::read_dir(self.path(folder)))? {
            let entry = entry?;
            // No file of oxetcd has a name that is not UTF-8.
            if let Ok(name) = entry.file_name().into_string()
                && entry.file_type()?.is_file()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);
        open_with_spare(|| options.open(self.path(name)).map(RealFile))
    }

    fn open(&self, name: &str) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        let file = open_with_spare(|| options.open(self.path(name)))?;
        reclaim::protect(&file);
        Ok(RealFile(file))
    }

    fn locate(&self, name: &str, file: &RealFile) -> io::Result<Option<Location>> {
        Location::of(&file.0, self.path(name)).map(Some)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn remove_large(&self, name: &str) -> io::Result<()> {
        // If no descriptor is left, the removal itself frees the space.
        let file = OpenOptions::new().write(true).open(self.path(name));
        self.remove(name)?;
        if let Ok(file) = file {
            self.sync_folder(name.rsplit_once('/').map_or("", |(folder, _)| folder))?;
            reclaim::free(file);
        }
        Ok(())
    }

    fn sync_folder(&self, folder: &str) -> io::Result<()> {
        open_with_spare(|| File::open(self.path(folder)))?.sync_all()
    }
}

impl DiskFile for RealFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn drop_cache(&self) {
        // It is only advice.
        let _ = posix_fadvise(&self.0, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
}
