//! Selects the kernel parameters that a service sets, and remembers their earlier values.
//!
//! Restoring a file does not reset a parameter that only the failed version had. So the record
//! `NAME.sysctl` has the value of each parameter from before the service first set it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::saved_file;

const FORMAT: u32 = 1;
const EXTENSION: &str = "sysctl";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OriginalValues {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The values by their paths below /proc/sys.
    values: BTreeMap<String, String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SysctlSelection {
    /// The lines of a `sysctl.d` file that reset the parameters which the service no longer sets.
    pub(super) restored: String,
    /// The paths below which the host's files must be applied.
    pub(super) prefixes: BTreeSet<String>,
}

impl OriginalValues {
    /// Reads the record beside the state file `state`. An unusable record restores nothing.
    pub(super) fn load(state: &Path) -> Self {
        saved_file::peek(&state.with_extension(EXTENSION)).unwrap_or(Self {
            format: FORMAT,
            values: BTreeMap::new(),
        })
    }

    pub(super) fn save(&self, state: &Path) -> io::Result<()> {
        saved_file::write(&state.with_extension(EXTENSION), self)
    }

    /// Returns what must be set for the files with `text`, and records the values below `kernel`
    /// that this replaces.
    pub(super) fn select(&mut self, text: &str, kernel: &Path) -> SysctlSelection {
        let wanted = list_parameters(text);
        let mut selection = SysctlSelection::default();

        for (path, value) in &self.values {
            if !wanted.contains(path) {
                // The dash makes systemd ignore a failure, as for an interface that is gone.
                selection.restored += &format!("-{path} = {value}\n");
                selection.prefixes.insert(path.clone());
            }
        }

        for path in wanted {
            if let Ok(value) = fs::read_to_string(kernel.join(&path))
                && value.lines().count() == 1
            {
                let original = value.trim_end().to_owned();
                self.values.entry(path.clone()).or_insert(original);
            }

            let is_literal = |name: &&str| !name.contains(['*', '?', '[']);
            let literal = Vec::from_iter(path.split('/').take_while(is_literal));
            selection.prefixes.insert(literal.join("/"));
        }
        selection
    }

    /// Forgets the parameters that the files with `text` do not set.
    pub(super) fn forget_restored(&mut self, text: &str) {
        let wanted = list_parameters(text);
        self.values.retain(|path, _| wanted.contains(path));
    }
}

/// Lists the assigned parameters as paths. If a name's first separator is a dot, sysctl.d(5) swaps
/// its dots and slashes.
fn list_parameters(text: &str) -> BTreeSet<String> {
    let lines = text.lines().map(str::trim);
    let assignments = lines
        .filter(|line| !line.starts_with(['#', ';']))
        .filter_map(|line| line.split_once('='));

    let mut paths = BTreeSet::new();
    for (name, _) in assignments {
        let name = name.trim_start_matches('-').trim();
        let is_dotted = name.matches(['.', '/']).next() == Some(".");
        let path = String::from_iter(name.chars().map(|letter| match letter {
            '.' if is_dotted => '/',
            '/' if is_dotted => '.',
            other => other,
        }));
        paths.insert(path.trim_start_matches('/').to_owned());
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_of_a_name_give_its_path() {
        let text = "# a.b = 1\n; a.c = 1\n vm.swappiness=1\n-net.ipv4.conf.eth0/2.forwarding = 1\n\
                    net/ipv4/conf/eth0.3/forwarding = 1\n-net.ipv4.conf.lo.rp_filter\n";
        assert_eq!(
            Vec::from_iter(list_parameters(text)),
            [
                "net/ipv4/conf/eth0.2/forwarding",
                "net/ipv4/conf/eth0.3/forwarding",
                "vm/swappiness"
            ]
        );
    }

    #[test]
    fn a_parameter_that_leaves_gets_the_value_from_before_its_first_change() -> io::Result<()> {
        let kernel = tempfile::tempdir()?;
        let kernel = kernel.path();
        let state = kernel.join("web.rendered");
        fs::create_dir(kernel.join("vm"))?;

        for present in ["60\n", "1\n"] {
            fs::write(kernel.join("vm/swappiness"), present)?;
            let mut originals = OriginalValues::load(&state);
            let selection = originals.select("vm.swappiness = 1\nnet.*.a = 2", kernel);
            assert_eq!(Vec::from_iter(selection.prefixes), ["net", "vm/swappiness"]);
            assert_eq!(selection.restored, "");
            originals.save(&state)?;
        }
        assert_eq!(
            fs::read_to_string(kernel.join("web.sysctl"))?,
            r#"{"format":1,"values":{"vm/swappiness":"60"}}"#
        );

        let mut originals = OriginalValues::load(&state);
        assert_eq!(
            originals.select("", kernel).restored,
            "-vm/swappiness = 60\n"
        );
        originals.forget_restored("");
        assert_eq!(originals.select("", kernel), SysctlSelection::default());
        Ok(())
    }
}
