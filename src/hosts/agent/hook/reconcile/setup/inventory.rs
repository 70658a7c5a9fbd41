//! Asks dpkg or rpm which packages are installed.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

const DPKG_FORMAT: &str = "--showformat=${db:Status-Status} ${Package}, ${Provides}\\n";

/// The states in which dpkg has configured a package.
const CONFIGURED: [&str; 3] = ["installed", "triggers-pending", "triggers-awaited"];

/// The packages of this host.
pub(crate) struct Inventory {
    /// The program that installs packages here.
    pub(super) manager: &'static str,
    /// The names of the installed packages, and the names that those provide.
    names: BTreeSet<String>,
}

impl Inventory {
    /// Reads the database that has packages. A host may also have the other tool, with an empty one.
    pub(crate) fn read() -> Option<Self> {
        let names = parse_dpkg(&query("dpkg-query", &["--show", DPKG_FORMAT]));
        if !names.is_empty() {
            let manager = "apt";
            return Some(Self { manager, names });
        }

        let provided = query("rpm", &["-qa", "--queryformat", "[%{PROVIDENAME}\\n]"]);
        let names = BTreeSet::from_iter(provided.lines().map(String::from));
        if names.is_empty() {
            return None;
        }
        let manager = "dnf";
        Some(Self { manager, names })
    }

    pub(crate) fn has(&self, package: &str) -> bool {
        self.names.contains(package)
    }

    pub(crate) fn list_missing(&self, packages: &[String]) -> Vec<String> {
        let missing = packages.iter().filter(|package| !self.has(package));
        missing.cloned().collect()
    }
}

/// Returns the output of a program, which is empty if the program is missing or fails.
pub(super) fn query(program: &str, arguments: &[&str]) -> String {
    let mut command = Command::new(program);
    match command.args(arguments).stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).into(),
        Ok(_) | Err(_) => String::new(),
    }
}

fn parse_dpkg(output: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (state, provided) in output.lines().filter_map(|line| line.split_once(' ')) {
        if CONFIGURED.contains(&state) {
            // A provided name may be followed by a version.
            let items = provided.split(',');
            let words = items.filter_map(|item| item.split_whitespace().next());
            names.extend(words.map(String::from));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_configured_package_and_its_provided_names_count() {
        let output = "installed mawk, awk\n\
                      triggers-pending libc-bin, \n\
                      installed perl-base, libsocket-perl, libfile-temp-perl (= 0.2311)\n\
                      config-files nginx, httpd\n\
                      half-configured redis-server, \n\
                      unpacked haproxy, \n";
        assert_eq!(
            Vec::from_iter(parse_dpkg(output)).join(" "),
            "awk libc-bin libfile-temp-perl libsocket-perl mawk perl-base"
        );
    }
}
