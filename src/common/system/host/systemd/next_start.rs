//! The next start of a service of etcd, by the files of its unit.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use oxetcd_base::util::unit_file::{decode_words, expand};

use super::drop_ins::{check_skipped_in, find_files, read_specifier};
use super::environment::{self, directives};
use crate::config::hostname;
use crate::config::sources::daemon_args::DAEMON_ARGS;
use crate::host::Failure;

/// The unit that the packages have.
pub const PACKAGED_UNIT: &str = "etcd.service";

/// The variables that `other-etcd` keeps in effect in place of Debian's unit.
const FROM_DEBIAN: &str = "[Service]\nEnvironment=ETCD_NAME=%H ETCD_CONFIG=/dev/null\n";

/// The process that systemd would start.
pub struct NextStart {
    /// The program and its arguments.
    pub command: Vec<String>,
    pub variables: BTreeMap<String, String>,
    pub user: Option<String>,
    pub directory: PathBuf,
    /// The refusal of a security option that systemd skips.
    pub skipped: Option<Failure>,
}

/// The unit file and the drop-ins of a service, with their texts.
pub struct UnitFiles {
    name: String,
    paths: Vec<PathBuf>,
    texts: Vec<String>,
}

impl UnitFiles {
    /// Reads the files of a unit. Returns none if it does not exist, or some cannot be read.
    pub fn read(name: &str) -> Option<Self> {
        let (paths, is_opaque) = find_files(Path::new("/"), name);
        let texts = paths.iter().map(|path| fs::read_to_string(path).ok());
        let texts = texts.collect::<Option<Vec<_>>>()?;
        let name = name.to_owned();
        (!is_opaque).then_some(Self { name, paths, texts })
    }

    /// Puts our unit in place of a distribution's, as the installation does.
    pub fn install(&mut self) {
        let is_packaged = |path: &PathBuf| path.starts_with("/lib") || path.starts_with("/usr/lib");
        if self.name == PACKAGED_UNIT
            && self.paths.first().is_some_and(is_packaged)
            && let Some(text) = self.texts.first_mut()
        {
            let is_debian = text.contains(DAEMON_ARGS);
            *text = String::from(include_str!("../../../../../units/etcd.service"));
            if is_debian {
                text.push_str(FROM_DEBIAN);
            }
        }
    }

    /// Returns the start that the files define; none if they do not decide it, as with a wrapper. Variables that only
    /// systemd can expand are taken from the `running` process.
    pub fn resolve(&self, running: &BTreeMap<String, String>) -> Option<NextStart> {
        let specifier = |letter: char| match letter {
            'H' => hostname(),
            _ => read_specifier(Path::new("/"), &self.name, letter),
        };
        let unit = environment::read(self.texts.iter().map(String::as_str), specifier);
        if unit.is_opaque {
            return None;
        }
        let mut variables = unit.variables;
        for name in unit.undecided {
            match running.get(&name) {
                Some(value) => variables.insert(name, value.clone()),
                None => variables.remove(&name),
            };
        }
        for path in &unit.files {
            match fs::read_to_string(path) {
                Ok(text) => variables.extend(oxetcd_base::util::environment_file::parse(&text)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(_) => return None,
            }
        }
        let settings: BTreeMap<_, _> = (self.texts.iter())
            .flat_map(|text| directives(text))
            .collect();
        let mut command = Vec::new();
        for word in decode_words(settings.get("ExecStart")?) {
            command.extend(substitute(&expand(&word, specifier)?, &variables)?);
        }
        let setting = |key: &str| settings.get(key).filter(|value| !value.is_empty());
        let given = setting("WorkingDirectory").map_or("/", String::as_str);
        let mut directory =
            expand(given.trim_start_matches('-'), specifier).filter(|path| path != "~")?;
        // The prefix makes the directory optional.
        if given.starts_with('-') && !Path::new(&directory).is_dir() {
            directory = String::from("/");
        }
        let is_set = |name: &str| variables.contains_key(name);
        Some(NextStart {
            command,
            user: setting("User").cloned(),
            directory: directory.into(),
            skipped: check_skipped_in(&self.paths, &unit.files, &is_set).err(),
            variables,
        })
    }
}

/// Replaces `$NAME` and `${NAME}` in a word of a command. Returns none for other forms.
fn substitute(word: &str, variables: &BTreeMap<String, String>) -> Option<Vec<String>> {
    if word.contains("$$") {
        return None;
    }
    if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
        return Some(decode_words(variables.get(name).map_or("", String::as_str)));
    }
    let mut parts = word.split("${");
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}')?;
        text.push_str(variables.get(name).map_or("", String::as_str));
        text.push_str(rest);
    }
    Some(vec![text])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(command: &str) -> Option<NextStart> {
        let files = UnitFiles {
            name: String::from("db.service"),
            paths: Vec::new(),
            texts: vec![format!(
                "[Service]\nEnvironment=\"A=-x y\"\nExecStart={command}"
            )],
        };
        files.resolve(&BTreeMap::new())
    }

    #[test]
    fn commands_are_expanded_as_by_systemd() {
        let command = resolve("/opt/etcd $A $UNSET \\\n --name=%p-${A}.")
            .expect("decided")
            .command;
        assert_eq!(command, ["/opt/etcd", "-x", "y", "--name=db--x y."]);
        assert!(resolve("/bin/sh -c etcd").is_none());
        assert!(resolve("/opt/etcd --key-file %d/key").is_none());
    }

    #[test]
    fn an_optional_working_directory_may_be_missing() {
        for (given, used) in [
            ("-/etc", "/etc"),
            ("-/nowhere", "/"),
            ("/nowhere", "/nowhere"),
        ] {
            let start = resolve(&format!("/opt/etcd\nWorkingDirectory={given}"));
            assert_eq!(start.expect("decided").directory, Path::new(used));
        }
    }
}
