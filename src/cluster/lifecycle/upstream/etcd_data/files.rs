//! The segments and snapshots in the folders of etcd.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::tree::Tree;
use crate::upstream::etcd3::log::{Log, Position, decode_snapshot};

/// A file or a folder that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {error}", path.display())]
pub(crate) struct Unreadable {
    path: PathBuf,
    error: io::Error,
}

impl From<Unreadable> for String {
    fn from(error: Unreadable) -> Self {
        error.to_string()
    }
}

/// Returns the files of a folder with this extension, sorted by name; none if the folder does not exist.
pub(crate) fn list_files(folder: &Path, extension: &str) -> Result<Vec<PathBuf>, Unreadable> {
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(unreadable(folder)(error)),
    };
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let paths = paths.collect::<Result<Vec<_>, _>>();
    let mut paths = paths.map_err(unreadable(folder))?;
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    Ok(paths)
}

pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, Unreadable> {
    std::fs::read(path).map_err(unreadable(path))
}

/// Returns a function that adds `path` to an error in reading it.
pub(crate) fn unreadable(path: &Path) -> impl Fn(io::Error) -> Unreadable {
    move |error| Unreadable {
        path: path.to_owned(),
        error,
    }
}

/// Opens the segments in `folder`, which has `paths`.
pub(crate) fn open_log(folder: &Path, paths: &[PathBuf]) -> Result<Log<File>, Unreadable> {
    let open = |path: &PathBuf| File::open(path).map_err(unreadable(path));
    let segments = paths.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    Log::open(segments).map_err(unreadable(folder))
}

/// Returns the v2 store of the newest intact snapshot whose position is accepted; none if there is no such snapshot. The
/// damaged ones before it are added to `notes`.
pub(crate) fn read_newest_snapshot(
    folder: &Path,
    accepts: impl Fn(Position) -> bool,
    notes: &mut Vec<String>,
) -> Result<Option<(Position, Tree)>, Unreadable> {
    let read = |path| {
        let (position, json) = decode_snapshot(read_file(path)?.into())?;
        let tree = accepts(position).then(|| Tree::from_snapshot(&json));
        Ok::<_, Box<dyn std::error::Error>>(tree.transpose()?.map(|tree| (position, tree)))
    };
    for path in list_files(folder, "snap")?.iter().rev() {
        match read(path) {
            Ok(None) => {}
            Ok(found) => return Ok(found),
            Err(error) => notes.push(format!("{}: {error}", path.display())),
        }
    }
    Ok(None)
}
