//! The environment that the files of a unit define. Pure.
//!
//! The rules are those of systemd.syntax(7), systemd.exec(5) and the specifiers of systemd.unit(5). Variables
//! that the files alone do not decide are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use oxetcd_base::util::nearest::nearest;
use oxetcd_base::util::unit_file::{decode_words, expand, list_directives};

use super::sandbox::explain_hidden;
use crate::config::sources::protection::find_variable;

/// The environment of a service, as far as its files decide it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Environment {
    /// Variables of `Environment=`.
    pub variables: BTreeMap<String, String>,
    /// Files of `EnvironmentFile=`, which override `variables`.
    pub files: Vec<String>,
    /// Names of variables that the files do not decide.
    pub undecided: BTreeSet<String>,
    /// Whether something that is not understood may set any variable.
    pub is_opaque: bool,
    /// The arguments in `ExecStart=`. Empty if it runs a wrapper, or if only systemd can expand them.
    pub arguments: Vec<String>,
}

/// The environment defined by the texts of unit files, in the order in which they are read. `specifier` returns
/// the value of a specifier, such as `m` for `%m`.
pub(super) fn read<'a>(
    texts: impl IntoIterator<Item = &'a str>,
    specifier: impl Fn(char) -> Option<String>,
) -> Environment {
    let mut environment = Environment::default();
    for text in texts {
        for (key, value) in directives(text) {
            apply(&mut environment, &key, &value, &specifier);
        }
    }
    environment
}

/// Returns the line and the name of a security variable that a unit file means to set, in a line that systemd skips.
pub(super) fn find_skipped(text: &str, is_set: impl Fn(&str) -> bool) -> Option<(usize, &str)> {
    let mut understood = directives(text);
    understood.retain(|(key, _)| {
        key.starts_with("Exec")
            || matches!(
                key.as_str(),
                "Environment" | "PassEnvironment" | "UnsetEnvironment"
            )
    });
    text.lines().zip(1..).find_map(|(line, number)| {
        let name = find_variable(line).filter(|name| !is_set(name))?;
        let (start, _) = line.split_once("ETCD_")?;
        let key = start
            .split('=')
            .next()?
            .trim_matches(|c: char| !c.is_alphabetic())
            .to_ascii_lowercase();
        let is_meant = key.is_empty() || nearest(&key, ["environment", "export"]).is_some();
        let is_understood = understood.iter().any(|(_, value)| value.contains(name));
        (is_meant && !is_understood).then_some((number, name))
    })
}

fn apply(
    environment: &mut Environment,
    key: &str,
    value: &str,
    specifier: impl Fn(char) -> Option<String>,
) {
    match key {
        "Environment" if value.is_empty() => environment.variables.clear(),
        "Environment" => {
            // systemd drops the words after an invalid one. Expect them anyway, so that their loss is noticed.
            for word in decode_words(value) {
                let Some((name, _)) = word.split_once('=') else {
                    continue;
                };
                let name = name.to_owned();
                match expand(&word, &specifier) {
                    Some(expanded) => {
                        let (name, value) = expanded.split_once('=').unwrap_or((&expanded, ""));
                        environment
                            .variables
                            .insert(name.to_owned(), value.to_owned());
                    }
                    None => {
                        environment.undecided.insert(name);
                    }
                }
            }
        }
        "EnvironmentFile" if value.is_empty() => environment.files.clear(),
        "EnvironmentFile" => {
            let path = value.trim_prefix('-');
            match expand(path, &specifier) {
                Some(path) if is_plain_path(&path) => environment.files.push(path),
                _ => environment.is_opaque = true,
            }
        }
        // A wrapper, such as a shell or env, may change variables.
        "ExecStart" => {
            let is_ours = |program: &String| {
                matches!(program.rsplit('/').next(), Some("etcd" | "etcd-discovery"))
            };
            let words = decode_words(value);
            let is_wrapper = !words.first().is_none_or(is_ours);
            environment.is_opaque |= is_wrapper;

            let arguments = words.iter().skip(1).map(|word| expand(word, &specifier));
            let arguments: Option<_> = arguments.collect();
            let is_known = !is_wrapper && !value.contains('$');
            environment.arguments = arguments.filter(|_| is_known).unwrap_or_default();
        }
        // The service sees other files than systemd does, or gets variables from PAM.
        "RootDirectory"
        | "RootImage"
        | "TemporaryFileSystem"
        | "BindPaths"
        | "BindReadOnlyPaths"
        | "PAMName" => environment.is_opaque = true,
        "UnsetEnvironment" | "PassEnvironment" => {
            for word in decode_words(value) {
                let name = word.split_once('=').map_or(word.as_str(), |(name, _)| name);
                environment.undecided.insert(name.to_owned());
            }
        }
        _ => {}
    }
}

/// Returns whether a path has no wildcard and is visible to the service.
fn is_plain_path(path: &str) -> bool {
    !path.contains(['*', '?', '[', '{', '\\']) && explain_hidden(Path::new(path)).is_none()
}

/// The keys and values of the `[Service]` section, with continuation lines joined.
pub(super) fn directives(text: &str) -> Vec<(String, String)> {
    list_directives(text)
        .into_iter()
        .filter(|directive| directive.section == "Service")
        .map(|directive| (directive.name, directive.value))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn variables(lines: &str) -> Vec<(String, String)> {
        let text = format!("[Service]\n{lines}\n");
        let specifier = |c| (c == 'm').then(|| String::from("0123"));
        read([text.as_str()], specifier)
            .variables
            .into_iter()
            .collect()
    }

    #[test]
    fn values_are_parsed_as_by_systemd() {
        for (line, value) in [
            ("Environment=K=v", "v"),
            ("Environment = K=v ", "v"),
            ("Environment=\"K=a b\"", "a b"),
            ("Environment='K=a \"b'", "a \"b"),
            ("Environment=K=a\"b c\"d", "ab cd"),
            (
                "Environment=\"K=a\\\"b\\\\c\\n\\t\\x41\\101\\u00e9\"",
                "a\"b\\c\n\tAA\u{e9}",
            ),
            ("Environment=\"K=\\xc3\\xa9\"", "\u{e9}"),
            ("Environment=K=%m-%%", "0123-%"),
            ("Environment=K=5%", "5%"),
            ("Environment=\"K=x\"   # J=1", "x"),
            ("Environment=K=1\nEnvironment=K=2", "2"),
            ("Environment=J=1\nEnvironment=\nEnvironment=K=2", "2"),
            ("Environment=\\\n# between\n  K=2", "2"),
            ("Environment=K=", ""),
            ("Environment=K=a=b;c#d$e", "a=b;c#d$e"),
        ] {
            let found = variables(line);
            let found = found.iter().find(|(name, _)| name == "K");
            assert_eq!(
                found.map(|(_, value)| value.as_str()),
                Some(value),
                "{line}"
            );
        }
    }

    #[test]
    fn undecided_variables_are_left_out() {
        assert_eq!(variables("Environment=\"K=\\q\" J=1").len(), 1);
        assert_eq!(variables("Environment=\"K=open"), []);
        let text = "[Unit]\nEnvironment=A=1\n[Service]\nEnvironment=B=%y\nEnvironmentFile=-/etc/default/%m\n\
                    UnsetEnvironment=C=1 D\n[Install]\nEnvironment=E=1\n";
        let specifier = |c| (c == 'm').then(|| String::from("0123"));
        let found = read([text], specifier);
        assert_eq!(found.variables.len(), 0);
        assert_eq!(found.files, ["/etc/default/0123"]);
        assert_eq!(found.undecided.iter().collect::<Vec<_>>(), ["B", "C", "D"]);
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "\\PC{0,80}|[\\x00-\\x7f]{0,80}|(\\[Service\\]\nEnvironment=[ \"'\\\\%a-z=0-9]{0,30}\n){0,3}") {
            let _ = read([text.as_str()], |_| None);
        }

        #[test]
        fn quoted_values_are_parsed_to_the_same(value in "\\PC{0,40}|[\\x01-\\x7f]{0,40}") {
            let mut quoted = String::new();
            for c in value.chars() {
                match c {
                    '%' => quoted.push_str("%%"),
                    '"' | '\\' => quoted.extend(['\\', c]),
                    _ if c.is_ascii_control() => quoted.push_str(&format!("\\x{:02x}", u32::from(c))),
                    _ => quoted.push(c),
                }
            }
            let found = variables(&format!("Environment=\"K={quoted}\""));
            prop_assert_eq!(found, [(String::from("K"), value)]);
        }
    }
}
