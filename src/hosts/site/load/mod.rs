//! Reads a site's directory. It follows no link out of the repository, because CI plans untrusted pull requests.

mod checkout;
pub(crate) mod foreign;
pub(crate) mod sources;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use oxetcd_base::access::site_layout::is_valid_name;
use oxetcd_base::util::user_file;
use oxetcd_base::yaml::node::Value;
use oxetcd_base::yaml::read::read_first;
use oxetcd_base::yaml::strict::read_strictly;
use oxetcd_fleet::history::{APPLY_KEYS_MAX, SITE_BYTES_MAX};

use crate::compile::size::list_largest;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::findings::Findings;
use crate::diagnostic::spelling::is_misspelling;
use crate::inventory::{Header, Inventory};
use crate::keys_file::{IncludeError, Includes};
use crate::service::links;
use crate::settings::document::Document;
use crate::settings::schema::SITE_SCHEMA;
use sources::{ANSIBLE_CONFIG, SITE_FILE, SourceFile, SourceLink, Sources, is_leftover, is_yaml};

const DIRECTORIES: [&str; 3] = ["group_vars", "host_vars", "services"];

/// The limit for all sources. It exceeds that of a compiled site, because sites share a directory.
const TOTAL_BYTES_MAX: usize = 4 * SITE_BYTES_MAX;

struct Loader<'a> {
    root: &'a Path,
    includes: Includes<'a>,
    sources: Sources,
    /// The links in the services' `files/`, which wait until each service.yaml is read.
    pending_links: Vec<String>,
    total_bytes: usize,
    findings: Findings,
}

/// Returns the site file that `path` is or contains. Returns `None` for a keys file, whatever its name.
pub fn find_site_file(path: &Path) -> Option<PathBuf> {
    let file = if path.is_dir() {
        // Accept both extensions. Ansible's playbook site.yml has no `members` or `groups`, and so is no site file.
        let candidates = [SITE_FILE, "site.yml"].map(|name| path.join(name));
        candidates.into_iter().find(|file| file.exists())?
    } else {
        path.to_owned()
    };

    // Do not read a pipe, because the reader of keys files needs its content.
    if !file.is_file() {
        return None;
    }
    // Only its name tells what an unreadable or oversized file is. Its reader then reports the cause.
    let Ok(bytes) = user_file::read_bytes(&file, SITE_BYTES_MAX as u64) else {
        return Some(file).filter(|file| file.ends_with(SITE_FILE));
    };
    let text =
        user_file::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());

    // Use the reader of both kinds of file. If it fails, search the lines, so that the right parser
    // reports the syntax error.
    let root = read_strictly(&text).ok().map(|(root, _)| root);
    let has = |name: &str| match &root {
        Some(root) => root.get(name).is_some(),
        None => text
            .lines()
            .any(|line| line.split(':').next() == Some(name)),
    };

    // A keys file may be named site.yaml too, so the name counts only when the path is a directory.
    let is_site_by_name = path.is_dir() && file.ends_with(SITE_FILE);
    let is_site = is_site_by_name || has("members") || has("groups");
    let is_keys_file = has("keys") || has("prefix") || has("prefixes");
    (is_site && !is_keys_file).then_some(file)
}

/// Returns whether nothing shows that a file with the name of a site file belongs to a site. Other programs have a
/// `site.yaml` too, even with `members` or `groups`. `has_login` says whether the user has credentials for a name.
pub fn is_for_other_program(file: &Path, has_login: impl Fn(&str) -> bool) -> bool {
    if lacks_site_settings(file) {
        return true;
    }

    let sources = read_site_file(file);
    let document = Document::read_part(&sources, &sources.site_file, &["name"]);
    let name = document
        .as_ref()
        .and_then(|document| document.root.get("name")?.scalar());
    let is_logged_in = name.is_some_and(|name| is_valid_name(name) && has_login(name));
    let is_from_init = file.with_file_name(SITE_SCHEMA).is_file();
    if is_logged_in || is_from_init {
        return false;
    }

    let can_connect = Inventory::read_without_groups(&sources).is_some();
    let is_site = can_connect && (has_services(file) || read_header(file).is_ok());
    !is_site
}

/// Returns whether a file is valid YAML without `members` and `groups`, as an Ansible playbook is. An empty or
/// unreadable file may be a damaged site.
fn lacks_site_settings(file: &Path) -> bool {
    let text = user_file::read(file, SITE_BYTES_MAX as u64).unwrap_or_default();
    let Ok((root, _)) = read_first(&text) else {
        return false;
    };
    root.value != Value::Null && root.get("members").is_none() && root.get("groups").is_none()
}

fn has_services(site_file: &Path) -> bool {
    let entries = site_file.with_file_name("services").read_dir();
    let mut services = entries.into_iter().flatten().flatten();
    services.any(|service| service.path().join("service.yaml").is_file())
}

/// Reads all files that can affect the site.
pub fn load(site_file: &Path) -> Result<Sources, Vec<Diagnostic>> {
    let (root, name) = split(site_file)?;
    let mut loader = Loader::new(&root, &name);
    if let Err(error) = loader.read_root() {
        loader.findings.error(
            &name,
            1,
            format!("cannot list the site's directory: {error}"),
        );
    }

    // Leave the mistakes of the site file to the compiler.
    let inventory = Inventory::read(&loader.sources, &name, &mut Findings::default());
    for path in inventory.header.list_certificates() {
        loader.add_file(path);
    }

    loader.findings.check()?;
    Ok(loader.sources)
}

/// Reads the certificate of a client, whose `path` is relative to the site's directory.
pub fn read_certificate(site_file: &Path, path: &str) -> Result<Vec<u8>, Vec<Diagnostic>> {
    let (root, name) = split(site_file)?;
    let mut loader = Loader::new(&root, &name);
    loader.add_file(path);
    loader.findings.check()?;

    let file = loader.sources.files.remove(path);
    Ok(file.unwrap_or_default().bytes)
}

/// Reads only the site file, so that a mistake in a service does not prevent a login.
pub fn read_header(site_file: &Path) -> Result<Header, Vec<Diagnostic>> {
    let (root, name) = split(site_file)?;
    let mut loader = Loader::new(&root, &name);
    loader.findings.check()?;

    let inventory = Inventory::read(&loader.sources, &name, &mut loader.findings);
    loader.findings.check()?;
    Ok(inventory.header)
}

/// Reads only the site's name and members, so that no other mistake prevents an undo or hides the status.
pub fn read_name_and_members(site_file: &Path) -> Result<Header, Vec<Diagnostic>> {
    if let Some(header) = Inventory::read_without_groups(&read_site_file(site_file)) {
        return Ok(header);
    }

    // Let the reader of the whole file describe the mistake.
    read_header(site_file)
}

/// Reads the site file without asking git about a link, so no message may quote the result. An unreadable file is empty.
fn read_site_file(site_file: &Path) -> Sources {
    let file = SourceFile {
        bytes: user_file::read_bytes(site_file, SITE_BYTES_MAX as u64).unwrap_or_default(),
        is_executable: false,
    };
    Sources {
        site_file: SITE_FILE.to_owned(),
        files: BTreeMap::from([(SITE_FILE.to_owned(), file)]),
        links: BTreeMap::new(),
    }
}

/// Returns the canonical directory of a site file, and the file's name.
fn split(site_file: &Path) -> Result<(PathBuf, String), Vec<Diagnostic>> {
    let name = site_file
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    match site_file.with_file_name(".").canonicalize() {
        Ok(root) => Ok((root, name)),
        Err(error) => {
            let message = format!("cannot read {}: {error}", site_file.display());
            Err(vec![Diagnostic::error(&name, 1, message)])
        }
    }
}

impl<'a> Loader<'a> {
    /// Creates a loader that has read the site file.
    fn new(root: &'a Path, site_file: &str) -> Self {
        let mut loader = Self {
            root,
            includes: Includes::new(Some(root)),
            sources: Sources {
                site_file: site_file.to_owned(),
                files: BTreeMap::new(),
                links: BTreeMap::new(),
            },
            pending_links: Vec::new(),
            total_bytes: 0,
            findings: Findings::default(),
        };
        loader.add_file(site_file);
        loader
    }

    fn read_root(&mut self) -> io::Result<()> {
        for entry in self.root.read_dir()? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_directory = entry.file_type()?.is_dir();

            if DIRECTORIES.contains(&name.as_str()) {
                self.add(&name, is_directory);
            } else if is_directory
                || name.starts_with("group_vars.y")
                || name.starts_with("host_vars.y")
            {
                self.check_spelling(&name);
            } else if (is_yaml(&name) || name == ANSIBLE_CONFIG)
                && !self.is_full()
                && let Ok(file) = self.read_file(&name)
            {
                // Other YAML files matter only if they are site files, so an unreadable one is no error.
                self.insert(&name, file);
            }
        }

        self.add_links();
        Ok(())
    }

    /// Refuses a directory such as `group-vars`, whose variables would silently have no effect.
    fn check_spelling(&mut self, name: &str) {
        let stem = name
            .trim_end_matches(".yml")
            .trim_end_matches(".yaml")
            .to_lowercase();
        if let Some(meant) = DIRECTORIES
            .into_iter()
            .find(|meant| stem == *meant || is_misspelling(&stem, meant))
            && (meant != "services" || !self.root.join(meant).exists())
        {
            self.findings.error(
                name,
                1,
                format!("a site does not read this; did you mean the directory {meant}?"),
            );
        }
    }

    fn add(&mut self, path: &str, is_directory: bool) {
        if is_directory {
            if let Err(error) = self.add_directory(path) {
                self.findings
                    .error(path, 1, format!("cannot list the directory: {error}"));
            }
        } else if is_leftover(path) {
            // Record only the name. The lock file of Emacs is a dangling link.
            self.insert(path, SourceFile::default());
        } else if links::find_service(path).is_some() && self.root.join(path).is_symlink() {
            self.pending_links.push(path.to_owned());
        } else {
            self.add_file(path);
        }
    }

    /// Adds each pending link, either as a link or as the file to which it leads.
    fn add_links(&mut self) {
        let mut settings = BTreeMap::new();
        for path in &std::mem::take(&mut self.pending_links) {
            let service = links::find_service(path).unwrap_or_default();
            let is_kept = *settings
                .entry(service.to_owned())
                .or_insert_with(|| links::are_kept(&self.sources, service));

            if is_kept {
                self.insert(path, SourceFile::default());
            } else if !self.is_full() {
                self.add_file(path);
            }

            match self.root.join(path).read_link() {
                Ok(target) => {
                    // An empty target is invalid, like the one that it stands for.
                    let target = target.to_str().unwrap_or_default().to_owned();
                    let link = SourceLink { target, is_kept };
                    self.sources.links.insert(path.clone(), link);
                }
                Err(error) => {
                    let message = format!("cannot read the link: {error}");
                    self.findings.error(path, 1, message);
                }
            }
        }
    }

    fn add_directory(&mut self, directory: &str) -> io::Result<()> {
        for entry in self.root.join(directory).read_dir()? {
            let entry = entry?;
            let name = entry.file_name();
            let path = format!("{directory}/{}", name.to_string_lossy());

            if name.to_str().is_none() {
                self.findings
                    .error(&path, 1, "the name is not UTF-8; rename the file");
            } else if name != ".git" && !self.is_full() {
                self.add(&path, entry.file_type()?.is_dir());
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &str) {
        match self.read_file(path) {
            Ok(file) => self.insert(path, file),
            Err(error) => {
                let message = describe_error(&error, path, self.root.join(path).is_symlink());
                self.findings.error(path, 1, message);
            }
        }
    }

    fn read_file(&self, path: &str) -> Result<SourceFile, IncludeError> {
        // Do not let a pull request link to a file that its CI job has decrypted into the checkout.
        if self.includes.is_tracked_link_to_untracked(path) {
            return Err(IncludeError::Outside);
        }

        let bytes = self.includes.read_within(path, SITE_BYTES_MAX)?;
        let mode = self.root.join(path).metadata()?.permissions().mode();

        // Use only the owner's bit, as git does.
        Ok(SourceFile {
            bytes,
            is_executable: mode & 0o100 != 0,
        })
    }

    fn insert(&mut self, path: &str, file: SourceFile) {
        if self.is_full() {
            return;
        }
        self.total_bytes += file.bytes.len();
        self.sources.files.insert(path.to_owned(), file);

        if self.total_bytes > TOTAL_BYTES_MAX {
            let files = self.sources.files.iter();
            for (path, size) in list_largest(files.map(|(path, file)| (path, file.bytes.len()))) {
                let message = format!(
                    "the directory has more than {} MiB, a site may have {} MiB, and this file has {} KiB; fetch large files with `prepare`",
                    TOTAL_BYTES_MAX >> 20,
                    SITE_BYTES_MAX >> 20,
                    size.div_ceil(1024)
                );
                self.findings.error(path, 1, message);
            }
        } else if self.is_full() {
            let message = format!(
                "the directory has more than {APPLY_KEYS_MAX} files; fetch an archive with `prepare`"
            );
            self.findings.error(path, 1, message);
        }
    }

    fn is_full(&self) -> bool {
        self.total_bytes > TOTAL_BYTES_MAX || self.sources.files.len() > APPLY_KEYS_MAX
    }
}

fn describe_error(error: &IncludeError, path: &str, is_link: bool) -> String {
    let is_too_large = matches!(error, IncludeError::Unreadable(cause) if cause.kind() == io::ErrorKind::FileTooLarge);
    if is_too_large {
        format!("{error}; fetch a large file with `prepare`")
    } else if is_link {
        // Give one message for all causes, so that it does not reveal which files exist elsewhere.
        let rule = "a link must lead to a checked-out file that git tracks in the site's repository or, without git, \
                    to one in the site's directory";
        match links::find_service(path) {
            Some(_) => format!("{rule}; {}", links::ADVICE),
            None => rule.to_owned(),
        }
    } else {
        format!("cannot read the file: {error}")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_only_inside_the_site() -> io::Result<()> {
        let outer = tempfile::tempdir()?;
        let root = outer.path().join("site");
        let files = root.join("services/a/files");
        fs::create_dir_all(&files)?;
        fs::write(root.join(SITE_FILE), "")?;
        fs::write(root.join("shared"), "inside")?;
        fs::write(outer.path().join("private"), "outside")?;
        symlink("../../../shared", files.join("good"))?;
        symlink("user@laptop.123", files.join(".#good"))?;

        let sources = load(&root.join(SITE_FILE)).expect("the site loads");
        assert_eq!(sources.files["services/a/files/good"].bytes, b"inside");

        symlink("../../../../private", files.join("bad"))?;
        let errors = load(&root.join(SITE_FILE)).expect_err("the link is refused");
        assert_eq!(errors[0].file, "services/a/files/bad");
        Ok(())
    }

    #[test]
    fn only_the_name_and_the_members_must_be_valid_to_connect() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        let path = root.path().join(SITE_FILE);
        let head = "name: live\nmembers:\n# The first rack.\n  h1: 10.0.0.1\n";

        for (rest, can_connect) in [
            ("groups: {web: {host: [h2]}}\n", true),
            ("groups: {web: {}, web: {}}\n", true),
            ("groups:\n  web: {hosts: [h2}\n", true),
            ("groups:\n<<<<<<< HEAD\n  a: {}\n=======\n>>>>>>> b\n", true),
            ("gruops: {}\n", true),
            ("name: other\ngroups: [\n", false),
            ("members: {h2: 10.0.0.2}\ngroups: {}\n", false),
        ] {
            for text in [format!("{head}{rest}"), format!("{rest}{head}")] {
                fs::write(&path, &text)?;
                assert!(read_header(&path).is_err(), "{text}");

                let header = read_name_and_members(&path);
                assert_eq!(header.is_ok(), can_connect, "{text}");
                if let Ok(header) = header {
                    assert_eq!(header.name, "live");
                    assert_eq!(header.members["h1"], "10.0.0.1");
                }
            }
        }
        Ok(())
    }

    #[test]
    fn a_keys_file_is_no_site_whatever_its_name() -> io::Result<()> {
        let root = tempfile::tempdir()?;
        for (name, text, is_site) in [
            ("site.yaml", "prefix: /a\nkeys: {members: 1}\n", false),
            ("site.yaml", "keys: [\n", false),
            (
                "site.yaml",
                r#"{"keys": {"/a": {"b": "\ud83d\ude00"}}}"#,
                false,
            ),
            (
                "site.yaml",
                "x-all: &all {keys: {/a: {}}}\n<<: *all\n",
                false,
            ),
            ("site.yaml", "", false),
            ("site.yaml", "name: [\nmembers: {}\n", true),
            ("staging.yaml", "groups: [\n", true),
            ("other.yaml", "a: 1\n", false),
        ] {
            let path = root.path().join(name);
            fs::write(&path, text)?;
            assert_eq!(find_site_file(&path).is_some(), is_site, "{text}");
        }

        fs::write(root.path().join(SITE_FILE), "name: [\n")?;
        assert!(find_site_file(root.path()).is_some());
        Ok(())
    }

    #[test]
    fn a_large_site_file_is_loaded_or_refused_for_its_size() -> std::io::Result<()> {
        let root = tempfile::tempdir()?;
        let path = root.path().join(SITE_FILE);
        let write = |mib: usize| {
            let comment = "# comment\n".repeat((mib << 20) / 10);
            fs::write(&path, format!("{comment}name: a\nmembers: {{}}\n"))
        };

        write(2)?;
        assert_eq!(find_site_file(root.path()), Some(path.clone()));
        assert!(load(&path).is_ok());

        write(17)?;
        assert_eq!(find_site_file(root.path()), Some(path.clone()));
        assert_eq!(find_site_file(&path), Some(path.clone()));
        let refusal = format!("{:?}", load(&path).err());
        assert!(refusal.contains("16 MiB"), "{refusal}");
        Ok(())
    }
}
