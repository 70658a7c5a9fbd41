//! Parses a confd template resource and generates the equivalent hook file.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Value;

use oxetcd_base::api::{Api, DEPTH_MAX};
use oxetcd_base::util::user_file::{SIZE_MAX, excerpt};
use oxetcd_base::yaml::scalar::parse_integer;
use oxetcd_hookfile::render::check_syntax;
use oxetcd_hookfile::schema::field::KEYS_MAX;
use oxetcd_hookfile::schema::file::parse;
use oxetcd_template::confd::conversion::{Piece, REMARKS_MAX, Remark, quote, scan, translate};
use oxetcd_template::quote::escape_for_yaml;
use oxetcd_template::watched::tree::{Tree, clean, is_within};

use super::{FORK, describe_left_out, parse_table, to_lowercase};

/// The `[template]` table of a confd resource. Empty strings and negative IDs mean "not set".
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Resource {
    /// The path of the template, relative to confd's templates directory.
    pub(crate) src: String,
    dest: String,
    keys: Vec<String>,
    prefix: String,
    mode: String,
    uid: Option<i64>,
    gid: Option<i64>,
    owner: String,
    group: String,
    check_cmd: String,
    reload_cmd: String,
    output_format: String,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
    /// The prefix of `confd.toml`, if the resource has its own too.
    #[serde(skip)]
    rival_prefix: Option<String>,
    /// The resource's own prefix, unless it has none, or `prefix` still ends with it.
    #[serde(skip)]
    lost_prefix: Option<String>,
    /// Whether the file has a `[backend]` table, with which the fork reads another store.
    #[serde(skip)]
    has_backend: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("not a template resource of confd: {0}")]
pub(crate) struct ResourceError(String);

impl Resource {
    /// Parses a confd template resource from TOML. `global_prefix` is the key prefix of `confd.toml`.
    /// `given_prefix` overrides both that one and the resource's.
    pub(crate) fn parse(
        text: &str,
        global_prefix: &str,
        given_prefix: Option<&str>,
    ) -> Result<Self, ResourceError> {
        let mut file = parse_table(text).map_err(|error| ResourceError(error.to_string()))?;
        let Some(Value::Table(table)) = file.remove("template") else {
            return Err(ResourceError(String::from("it has no table [template]")));
        };
        let resource = to_lowercase(table).try_into::<Self>();
        let mut resource = resource.map_err(|error| {
            ResourceError(excerpt(&error.to_string().trim().replace('\n', " ")))
        })?;
        if resource.src.is_empty() || resource.dest.is_empty() {
            return Err(ResourceError(String::from("`src` and `dest` are required")));
        }

        resource.has_backend = file.contains_key("backend");
        resource.prefix = clean(&resource.prefix);
        if let Some(given) = given_prefix {
            let own = std::mem::replace(&mut resource.prefix, clean(given));
            if own != "/" && !resource.prefix.ends_with(&own) {
                resource.lost_prefix = Some(own);
            }
        } else if resource.prefix == "/" {
            resource.prefix = clean(global_prefix);
        } else if !global_prefix.is_empty() {
            resource.rival_prefix = Some(clean(global_prefix));
        }
        Ok(resource)
    }

    /// Returns whether a TOML text has the table of a resource.
    pub(crate) fn is_in(text: &str) -> bool {
        parse_table(text).is_ok_and(|file| file.contains_key("template"))
    }

    /// Removes `check_cmd` and `reload_cmd`, as confd's `sync-only` does.
    pub(crate) fn remove_commands(&mut self) {
        self.check_cmd.clear();
        self.reload_cmd.clear();
    }

    /// Generates a hook file whose inline template is the Go template `text`, translated to Jinja.
    /// Also returns remarks for the user about the conversion.
    pub(crate) fn to_hook(&self, text: &str, api: Api) -> (String, Vec<Remark>) {
        let (mut template, mut remarks) = translate(text, &self.header(text, api));
        let mut errors = self.list_disagreements();
        if remarks.is_empty() {
            errors.extend(
                check_syntax("the converted template", &template)
                    .err()
                    .map(|error| error.to_string()),
            );
        }

        let keys = self.list_hook_keys();
        errors.extend(self.find_hidden_key(&keys, api));
        let head = format!(
            "{}key: {}\ntemplates:\n  - dest: {}\n{}",
            if api == Api::V3 { "api: v3\n" } else { "" },
            format_keys(&keys),
            scalar(&self.dest),
            self.options(&mut errors)
        );

        let command = self.command().unwrap_or_else(|| {
            errors.push(String::from(
                "`reload_cmd` has an action other than {{.dest}}",
            ));
            self.reload_cmd.clone()
        });

        let problems = parse(&format!("{head}    inline: x"))
            .err()
            .unwrap_or_default();
        errors.extend(problems.iter().map(ToString::to_string));
        for error in &errors {
            template.insert_str(0, &format!("{{{{ convert_by_hand({}) }}}}", quote(error)));
        }

        let mut hook = format!("{head}    inline: {}\n", block(&template));
        if !command.trim().is_empty() {
            hook.push_str(&format!("command: {}\n", json(&command)));
        }
        if hook.len() as u64 > SIZE_MAX {
            errors.push(String::from("the hook file is larger than 1 MiB"));
        }

        for (texts, is_error) in [(errors, true), (self.notes(&keys), false)] {
            remarks.extend(texts.into_iter().map(|text| Remark {
                line: None,
                text,
                is_error,
            }));
        }
        (hook, remarks)
    }

    /// Describes the settings with which confd and its fork write different files.
    fn list_disagreements(&self) -> Vec<String> {
        let mut errors = Vec::new();
        if let Some(global) = &self.rival_prefix {
            errors.push(format!(
                "both confd.toml and the resource have a prefix, so confd reads {}, and {FORK} reads {}; \
                 set the prefix in only one of them, or pass --prefix",
                excerpt(global),
                excerpt(&clean(&format!("{global}/{}", self.prefix)))
            ));
        }
        if self.has_backend {
            errors.push(format!(
                "with a [backend] table, {FORK} reads another store, but all hooks read one cluster; \
                 copy the keys there, and remove the table"
            ));
        }
        if !self.output_format.is_empty() {
            errors.push(format!(
                "with `output_format`, {FORK} refuses an invalid file; replace that setting by a `check_cmd`"
            ));
        }
        errors
    }

    fn header(&self, template: &str, api: Api) -> String {
        // Only the fork counts down in `seq`, and it reads no v2 keys.
        let is_seq_ambiguous = api == Api::V3 && template.contains("seq");
        let keys: Vec<String> = self.keys.iter().map(|key| quote(key)).collect();
        format!(
            "set confd = confd_resource(prefix={}, keys=[{}]{})",
            quote(&self.prefix),
            keys.join(", "),
            if is_seq_ambiguous {
                ", strict_seq=true"
            } else {
                ""
            }
        )
    }

    /// Returns the YAML lines for the `mode`, `owner` and `check` settings of the converted hook.
    fn options(&self, errors: &mut Vec<String>) -> String {
        // Match confd, which parses the mode as a Go integer literal and applies only the permission bits.
        let mode = parse_integer(&self.mode, true).filter(|mode| *mode >= 0);
        let mode = mode.map_or_else(|| self.mode.clone(), |mode| format!("{:04o}", mode & 0o777));
        let is_octal = self.mode.starts_with('0') && !self.mode.contains(['x', 'X']);
        if is_octal && self.mode.contains(['8', '9']) {
            errors.push(String::from("`mode` is not an octal number"));
        }

        // A number wins over a name, as in the fork.
        let accounts = [(self.uid, &self.owner), (self.gid, &self.group)].map(|(id, name)| {
            id.filter(|id| *id >= 0)
                .map_or_else(|| name.clone(), |id| id.to_string())
        });
        let owner = accounts.join(":").trim_suffix(':').to_owned();

        let check = fill_in(&self.check_cmd, ".src", "{{path}}").unwrap_or_else(|| {
            errors.push(String::from(
                "`check_cmd` has an action other than {{.src}}",
            ));
            self.check_cmd.clone()
        });

        let options = [("mode", mode), ("owner", owner), ("check", check)];
        let given = options.iter().filter(|(_, value)| !value.trim().is_empty());
        given
            .map(|(name, value)| format!("    {name}: {}\n", json(value)))
            .collect()
    }

    /// Returns `reload_cmd`, with the fork's `{{.dest}}` filled in. A command without the fork's actions stays
    /// as it is, because confd passes its braces on, as in `docker ps --format {{.ID}}`.
    fn command(&self) -> Option<String> {
        // The fork's users write braces for another program as a string, as in `{{"{{.ID}}"}}`.
        let is_of_fork = |piece: &Piece<'_>| {
            matches!(piece, Piece::Action(_, action)
                if action.contains(".src") || action.contains(".dest") || action.starts_with(['"', '`']))
        };
        if scan(&self.reload_cmd).iter().any(is_of_fork) {
            fill_in(&self.reload_cmd, ".dest", &self.dest)
        } else {
            Some(self.reload_cmd.clone())
        }
    }

    fn notes(&self, keys: &[String]) -> Vec<String> {
        let unknown = self.others.keys().take(REMARKS_MAX);
        let unknown = unknown.map(|name| describe_left_out(name));
        let lost_prefix = self.lost_prefix.iter().map(|own| {
            format!(
                "--prefix replaces the resource's prefix {}; the flag of that name in {FORK} comes before it instead",
                excerpt(own)
            )
        });

        let others = [
            (
                !self.keys.is_empty()
                    && keys
                        .iter()
                        .any(|key| self.full_keys().all(|named| named != *key)),
                "a hook has at most 16 keys, so it watches directories above those of the resource, and needs the right to read them",
            ),
            (
                keys == ["/"],
                "the hook watches all keys, and needs the right to read them",
            ),
            (
                self.mode.starts_with(|first| matches!(first, '1'..='9')),
                "`mode` has no leading zero, so confd reads it as a decimal number",
            ),
        ];

        let others = others
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, note)| note.to_owned());
        unknown.chain(lost_prefix).chain(others).collect()
    }

    fn full_keys(&self) -> impl Iterator<Item = String> {
        self.keys
            .iter()
            .map(|key| clean(&format!("{}/{key}", self.prefix)))
    }

    /// Returns the keys for the converted hook to watch. While there are more than `KEYS_MAX`,
    /// replaces the deepest keys with their ancestors.
    fn list_hook_keys(&self) -> Vec<String> {
        let mut keys = keep_outermost(self.full_keys());
        if keys.is_empty() {
            return vec![self.prefix.clone()];
        }

        while keys.len() > KEYS_MAX {
            let depths = keys.iter().map(|key| key.matches('/').count());
            let depth_max = depths.max().unwrap_or_default().min(DEPTH_MAX);
            keys = keep_outermost(keys.iter().map(|key| {
                let names: Vec<&str> = key.split('/').take(depth_max).collect();
                clean(&names.join("/"))
            }));
        }
        keys
    }

    /// Returns an error message if watching `hook_keys` would miss a key of the confd resource. In
    /// v2, a watch on a directory skips the keys below it whose names start with `_`.
    fn find_hidden_key(&self, hook_keys: &[String], api: Api) -> Option<String> {
        self.full_keys().find_map(|key| {
            let root = hook_keys.iter().find(|root| is_within(&key, root))?;
            let error = Tree::empty(root, api, 0).watched(&key).err()?;
            Some(error.to_string())
        })
    }
}

/// Replaces each action `name` of a command by `value`. Returns `None` if the command has another action.
fn fill_in(command: &str, name: &str, value: &str) -> Option<String> {
    let pieces = scan(command).into_iter().map(|piece| match piece {
        Piece::Text(text) => Some(text),
        Piece::Trimmed(_) => Some(""),
        Piece::Action(_, action) => (action == name).then_some(value),
    });
    pieces.collect()
}

/// Removes duplicates, and any key whose ancestor is also in `keys`. Preserves the order. The keys
/// must be normalized.
fn keep_outermost(keys: impl Iterator<Item = String>) -> Vec<String> {
    // Sort by path component, so that the descendants of a key directly follow it.
    let mut numbered: Vec<(usize, String)> = keys.enumerate().collect();
    numbered.sort_by(|(_, left), (_, right)| left.split('/').cmp(right.split('/')));
    numbered.dedup_by(|(_, key), (_, previous)| is_within(key, previous));

    numbered.sort();
    numbered.into_iter().map(|(_, key)| key).collect()
}

/// Formats the `key` setting of a hook file, as a scalar or a list.
fn format_keys(keys: &[String]) -> String {
    let scalars: Vec<String> = keys.iter().map(|key| scalar(key)).collect();
    match scalars.as_slice() {
        [only] => only.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}

/// Quotes `text` as a JSON string that is also a valid YAML scalar.
fn json(text: &str) -> String {
    escape_for_yaml(&serde_json::Value::from(text).to_string())
}

fn scalar(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    if text.starts_with('/') && text.chars().all(is_plain) {
        String::from(text)
    } else {
        json(text)
    }
}

/// Formats a template as a YAML literal block for the `inline` setting. The template must begin
/// with a Jinja tag, so that it has no leading spaces that YAML would mistake for indentation.
fn block(text: &str) -> String {
    // Fall back to a quoted string for characters that YAML forbids or treats as line breaks.
    let is_break = |letter: char| {
        matches!(
            letter,
            '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
    };
    let is_literal =
        |letter: char| matches!(letter, '\n' | '\t') || !(letter.is_control() || is_break(letter));
    if !text.chars().all(is_literal) {
        return json(text);
    }

    let end = match (text.ends_with("\n\n"), text.ends_with('\n')) {
        (true, _) => "+",
        (false, true) => "",
        (false, false) => "-",
    };
    let mut block = format!("|{end}");
    for line in text.trim_suffix('\n').split('\n') {
        block.push('\n');
        if !line.is_empty() {
            block.push_str("      ");
            block.push_str(line);
        }
    }
    block
}
