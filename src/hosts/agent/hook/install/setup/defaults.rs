//! Recognizes a configuration file that is still as its package has installed it.

use std::cell::LazyCell;
use std::fs;
use std::path::Path;

use data_encoding::HEXLOWER;
use md5::{Digest, Md5};
use ring::digest::{SHA256, digest};

use oxetcd_hookfile::wanted::Content;

use super::directory::locate_directory;
use super::inventory::query;

/// The digests of the files that ucf manages for packages, in the format of md5sum.
const UCF_DIGESTS: &str = "/var/lib/ucf/hashfile";

const RPM_FORMAT: &str = "[%{FILEFLAGS:fflags} %{FILEDIGESTS} %{FILENAMES}\\n]";

/// Returns a test of whether a file or a link is a package's default. The test asks dpkg
/// only once, and only if it is used. `state` is the state file of any hook.
pub(crate) fn to_test(state: &Path) -> impl Fn(&Path, &Content) -> bool {
    let conffiles =
        LazyCell::new(|| query("dpkg-query", &["--show", "--showformat=${Conffiles}\\n"]));
    let generated = locate_directory(state).join("generated");

    move |dest, content| {
        let Some(dest) = dest.to_str() else {
            return false;
        };
        let is_in_sums = |sums: &Path, sum: &str| {
            let text = fs::read(sums).unwrap_or_default();
            has_sum(&String::from_utf8_lossy(&text), dest, sum)
        };
        let content: &[u8] = match content {
            Content::File(bytes) => bytes,
            Content::Link(target) => {
                return is_in_sums(&generated, &format!("-> {}", target.display()));
            }
            Content::Directory | Content::Absent => return false,
        };

        let md5 = HEXLOWER.encode(&Md5::digest(content));
        let is_of_rpm = || {
            let files = query("rpm", &["-qf", "--queryformat", RPM_FORMAT, "--", dest]);
            let sha256 = HEXLOWER.encode(digest(&SHA256, content).as_ref());
            has_rpm_config(&files, dest, &sha256) || has_rpm_config(&files, dest, &md5)
        };

        has_conffile(&conffiles, dest, &md5)
            || is_in_sums(Path::new(UCF_DIGESTS), &md5)
            || is_in_sums(&generated, &md5)
            || is_of_rpm()
    }
}

/// Searches dpkg's field `Conffiles`, in which a flag such as `obsolete` may follow the digest.
fn has_conffile(conffiles: &str, dest: &str, md5: &str) -> bool {
    let entry = format!(" {dest} {md5}");
    conffiles.lines().any(|line| line.starts_with(&entry))
}

fn has_sum(sums: &str, dest: &str, md5: &str) -> bool {
    let mut paths = sums.lines().filter_map(|line| line.strip_prefix(md5));
    paths.any(|path| path.trim_start() == dest)
}

fn has_rpm_config(files: &str, dest: &str, digest: &str) -> bool {
    let entry = format!("{digest} {dest}");
    let mut rows = files.lines().filter_map(|line| line.split_once(' '));
    rows.any(|(flags, rest)| flags.contains('c') && rest == entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_has_both_the_path_and_the_digest() {
        let conffiles = "\n /etc/a.conf 11\n /etc/old 22 obsolete\n";
        assert!(has_conffile(conffiles, "/etc/a.conf", "11"));
        assert!(has_conffile(conffiles, "/etc/old", "22"));
        assert!(!has_conffile(conffiles, "/etc/a.conf", "22"));
        assert!(!has_conffile(conffiles, "/etc/a", "11"));

        let sums = "11  /etc/a.conf\n22  /etc/b\n";
        assert!(has_sum(sums, "/etc/b", "22"));
        assert!(!has_sum(sums, "/etc/b", "11"));
        assert!(!has_sum(sums, "/etc/a", "11"));

        let files = "cn 11 /etc/a.conf\n 22 /usr/bin/a\n";
        assert!(has_rpm_config(files, "/etc/a.conf", "11"));
        assert!(!has_rpm_config(files, "/etc/a.conf", "22"));
        assert!(!has_rpm_config(files, "/usr/bin/a", "22"));
    }
}
