//! Whose defaults apply to a member whose options have none of etcd 3's URLs: ours, or those of etcd 3.
//!
//! A member that has taken over etcd's data keeps etcd's defaults, such as its ports. Its files are then within etcd's
//! directory, which is the only sign of that. A restore must not change the defaults, but it chooses the place of the files
//! by its own flags. So it leaves a file that names them. Nor must deleting the folder `member` change the defaults, so
//! the data directory has such a file too.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::data_dir::{DataLocation, UNIT_DATA_DIR, has_traces_of_etcd, is_claimed};
use super::layout::{DEFAULTS_FILE, INNER_FOLDER, INNER_GUARD, OWN_FOLDER, STAGED_FOLDER};

/// The values of the options that are not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defaults {
    /// Ours: the ports 4001 and 7001, with the v2 API.
    Own,
    /// Those of etcd 3: the ports 2379 and 2380, without the v2 API.
    Etcd3,
}

impl Defaults {
    /// Chooses the defaults for the data at `location`. `has_own_address` tells whether one of our own options sets an address.
    pub(crate) fn choose(location: &DataLocation, has_own_address: bool) -> Self {
        Self::choose_for_unit(location, has_own_address, Path::new(UNIT_DATA_DIR))
    }

    fn choose_for_unit(location: &DataLocation, has_own_address: bool, of_unit: &Path) -> Self {
        let (own, directory) = (&location.own, &location.root);
        if Self::recall(own, directory).is_some() {
            return Self::find_in(directory, location.is_nested(), has_own_address);
        }
        if *own != directory.join(STAGED_FOLDER) {
            return Self::find_in(own, location.is_nested(), has_own_address);
        }

        // Prefer what this host shows to what the backup says, because the backup may be from another cluster.
        let mut earlier = [INNER_FOLDER, OWN_FOLDER]
            .map(|name| directory.join(name))
            .into_iter();
        if let Some(earlier) =
            earlier.find(|earlier| earlier.is_dir() && !is_same_member(earlier, own))
        {
            return Self::find_in(&earlier, true, has_own_address);
        }
        if is_claimed(directory) || Self::read(directory).is_some() {
            return Self::find_in(directory, false, has_own_address);
        }

        // Without a word from the backup, as from a snapshot of etcd, follow etcd, except with our own options or in our
        // package's own directory.
        let is_ours = has_own_address || directory == of_unit && !has_traces_of_etcd(directory);
        Self::read(own).unwrap_or(if is_ours { Self::Own } else { Self::Etcd3 })
    }

    /// Returns the defaults of a directory of ours that is not a staged restore.
    fn find_in(directory: &Path, is_nested: bool, has_own_address: bool) -> Self {
        match Self::read(directory) {
            Some(Self::Etcd3) if has_own_address => Self::Own,
            Some(named) => named,
            None if is_nested => Self::Etcd3,
            None => Self::Own,
        }
    }

    fn read(directory: &Path) -> Option<Self> {
        let text = fs::read_to_string(directory.join(DEFAULTS_FILE)).ok()?;
        let mut all = [Self::Own, Self::Etcd3].into_iter();
        all.find(|defaults| defaults.to_word() == text.trim())
    }

    /// Names these defaults in a directory of ours.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn write(self, directory: &Path) -> io::Result<()> {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(directory.join(DEFAULTS_FILE))?;

        writeln!(file, "{}", self.to_word())?;
        file.sync_all()?;
        File::open(directory)?.sync_all()
    }

    /// Makes these the lasting defaults of a staged restore, in place of those that its backup has suggested.
    ///
    /// # Errors
    ///
    /// The file cannot be written or removed.
    pub fn settle(self, staged: &Path) -> io::Result<()> {
        let path = staged.join(DEFAULTS_FILE);
        match self {
            Self::Own => self.write(staged),
            // Within a directory of etcd, they apply without a file.
            Self::Etcd3 if path.exists() => fs::remove_file(path),
            Self::Etcd3 => Ok(()),
        }
    }

    /// Lets a directory of ours keep its defaults as it moves into a directory of etcd.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn keep(directory: &Path) -> io::Result<()> {
        match Self::read(directory) {
            Some(_) => Ok(()),
            None => Self::Own.write(directory),
        }
    }

    /// Names the defaults of our directory `own` in `root`, the directory of etcd that it is in, where they outlast a wipe.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn remember(own: &Path, root: &Path) -> io::Result<()> {
        let defaults = Self::read(own).unwrap_or(Self::Etcd3);
        if Self::read(root) == Some(defaults) {
            return Ok(());
        }
        defaults.write(root)
    }

    /// Returns the defaults that `root` remembers, if our directory `own` is gone and etcd has not run there since.
    pub fn recall(own: &Path, root: &Path) -> Option<Self> {
        if own.exists() || root.join(INNER_GUARD).is_dir() {
            return None;
        }
        Self::read(root)
    }

    fn to_word(self) -> &'static str {
        match self {
            Self::Own => "oxetcd",
            Self::Etcd3 => "etcd3",
        }
    }
}

/// Returns whether two directories are copies of one restore that has not been started.
fn is_same_member(first: &Path, second: &Path) -> bool {
    let read = |directory: &Path| fs::read(directory.join("member")).ok();
    read(first) == read(second)
}

#[cfg(test)]
mod tests {
    use super::Defaults::{Etcd3, Own};
    use super::*;
    use crate::config::locate_data;

    /// Chooses for a data directory with these files, each given as `PATH` or `PATH=CONTENT`.
    fn choose(files: &str, has_own_address: bool, is_of_unit: bool) -> Defaults {
        let temporary = tempfile::tempdir().expect("a directory");
        let root = temporary.path();
        for file in files.replace("STAGED", STAGED_FOLDER).split_whitespace() {
            let (path, content) = file.split_once('=').unwrap_or((file, ""));
            let path = root.join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, content).expect("written");
        }

        let of_unit = if is_of_unit { root } else { Path::new("/none") };
        Defaults::choose_for_unit(&locate_data(root, None), has_own_address, of_unit)
    }

    #[test]
    fn a_directory_that_has_run_keeps_its_defaults() {
        for (files, wanted) in [
            ("", Own),
            ("member", Own),
            ("member/snap/db", Etcd3),
            // A restore that 0.7.0 has started.
            ("oxetcd/member", Etcd3),
            ("oxetcd/member oxetcd/defaults=oxetcd", Own),
        ] {
            for has_own_address in [false, true] {
                assert_eq!(choose(files, has_own_address, true), wanted, "{files}");
            }
        }
    }

    #[test]
    fn a_wiped_directory_keeps_its_defaults_until_etcd_runs_there() {
        for (files, wanted) in [
            ("defaults=etcd3", Etcd3),
            ("defaults=oxetcd", Own),
            ("defaults=oxetcd oxetcd.before-1/member", Own),
            ("defaults=oxetcd member/.hidden", Own),
            ("defaults=etcd3 STAGED/member", Etcd3),
            ("defaults=oxetcd STAGED/defaults=etcd3", Own),
            ("defaults=oxetcd member/snap/db", Etcd3),
        ] {
            assert_eq!(choose(files, false, true), wanted, "{files}");
        }
    }

    #[test]
    fn a_restore_has_the_defaults_of_the_member_that_it_replaces() {
        for (earlier, wanted) in [
            ("lock", Own),
            ("lock defaults=etcd3", Etcd3),
            ("oxetcd/member=old", Etcd3),
            ("oxetcd/member=old oxetcd/defaults=oxetcd", Own),
        ] {
            for backup in ["", "oxetcd", "etcd3"] {
                let files = format!("{earlier} STAGED/member=new STAGED/defaults={backup}");
                assert_eq!(choose(&files, false, false), wanted, "{files}");
            }
        }
    }

    #[test]
    fn a_restore_into_an_empty_directory_follows_the_backup_and_then_the_options() {
        let restore = "member/snap STAGED/member=new";
        for (more, has_own_address, is_of_unit, wanted) in [
            ("STAGED/defaults=oxetcd", false, false, Own),
            ("STAGED/defaults=etcd3", false, true, Etcd3),
            ("STAGED/defaults=etcd3", true, true, Etcd3),
            ("", true, false, Own),
            ("", false, true, Own),
            ("", false, false, Etcd3),
            ("member.old/snap/db", false, true, Etcd3),
            ("member.old/snap", false, true, Etcd3),
        ] {
            let chosen = choose(&format!("{restore} {more}"), has_own_address, is_of_unit);
            assert_eq!(chosen, wanted, "{more} {has_own_address} {is_of_unit}");
        }

        assert_eq!(choose("member defaults=etcd3", false, true), Etcd3);
        assert_eq!(choose("member defaults=etcd3", true, true), Own);
    }
}
