//! Asks dpkg or rpm which packages are installed.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};

const DPKG_FORMAT: &str = "--showformat=${db:Status-Status} ${Package}, ${Provides}\\n";

const DEPENDENCY_FORMAT: &str =
    "--showformat=${db:Status-Status};${Package};${Provides};${Pre-Depends},${Depends}\\n";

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

/// Lists the configured packages of dpkg that have or provide one of `names`, and all that those depend on.
pub(super) fn list_with_dependencies(names: &[String]) -> BTreeSet<String> {
    let output = query("dpkg-query", &["--show", DEPENDENCY_FORMAT]);
    let mut providers = BTreeMap::<&str, Vec<_>>::new();
    for line in output.lines() {
        if let [state, package, provided, dependencies] = Vec::from_iter(line.split(';'))[..]
            && CONFIGURED.contains(&state)
        {
            for name in split_names(provided).chain([package]) {
                providers
                    .entry(name)
                    .or_default()
                    .push((package, dependencies));
            }
        }
    }

    let mut found = BTreeSet::new();
    let mut wanted = Vec::from_iter(names.iter().map(String::as_str));
    while let Some(name) = wanted.pop() {
        for (package, dependencies) in providers.remove(name).unwrap_or_default() {
            found.insert(package.to_owned());
            wanted.extend(split_names(dependencies));
        }
    }
    found
}

/// Returns the package of dpkg that has the file of `unit`.
pub(super) fn find_unit_package(unit: &str) -> Option<String> {
    let output = query(
        "dpkg-query",
        &["--search", &format!("*/systemd/system/{unit}")],
    );
    let line = output.lines().find(|line| !line.contains("diversion "))?;
    split_names(line).next().map(String::from)
}

/// Returns the names in a field such as `a (>= 1), b:any | c`.
fn split_names(field: &str) -> impl Iterator<Item = &str> {
    let items = field.split([',', '|']);
    items.filter_map(|item| item.split([' ', ':']).find(|word| !word.is_empty()))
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
            names.extend(split_names(provided).map(String::from));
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
