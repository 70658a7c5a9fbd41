//! Lists the public inputs of a template on one host, as text that a diff can compare.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_template::site::{SiteVars, Uses, VarValue};
use oxetcd_template::source::{list_tags, to_default_syntax};

/// A template and its variables, with one line for each scalar, such as `users[0]: "shop"`.
#[derive(Default, PartialEq)]
pub(super) struct TemplateInputs {
    pub(super) template: String,
    pub(super) variables: String,
    /// The whole inventory, if the template reads `hostvars`.
    pub(super) inventory: Option<String>,
    /// The names that the template assigns.
    pub(super) locals: BTreeSet<String>,
    /// The templates in the values of the variables, each with its variable's name.
    pub(super) definitions: Vec<(String, String)>,
}

impl TemplateInputs {
    /// Lists the inputs on `target`, except the secrets.
    pub(super) fn new(template: &str, uses: &Uses, vars: &SiteVars, target: &str) -> Self {
        let mut variables = String::new();
        let mut definitions = Vec::new();
        for name in uses.words.difference(&vars.secrets) {
            let Some(value) = vars.find(target, name) else {
                continue;
            };
            variables += &format_variable(name, value);

            for scalar in value.list_scalars() {
                if let VarValue::Template(text) = scalar {
                    definitions.push((name.clone(), text.clone()));
                }
            }
        }

        if uses.words.contains("groups") {
            variables += &format_groups(vars);
        }
        if uses.words.contains("group_names") {
            variables += &format_group_names(vars, target);
        }

        Self {
            template: template.to_owned(),
            variables,
            inventory: uses
                .words
                .contains("hostvars")
                .then(|| format_inventory(vars)),
            locals: uses.locals.clone(),
            definitions,
        }
    }

    /// Counts the word `name` in the tags of the template and of its variables.
    pub(super) fn count_uses(&self, name: &str) -> usize {
        let in_variables = self
            .definitions
            .iter()
            .map(|(_, text)| count_word(text, name));
        count_word(&to_default_syntax(&self.template), name) + in_variables.sum::<usize>()
    }

    /// Lists `name` and the variables that read it, also through other variables.
    pub(super) fn list_aliases<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let mut aliases = vec![name];
        let mut pending = vec![name];

        while let Some(source) = pending.pop() {
            for (variable, text) in &self.definitions {
                if count_word(text, source) > 0 && !aliases.contains(&variable.as_str()) {
                    aliases.push(variable);
                    pending.push(variable);
                }
            }
        }
        aliases
    }

    pub(super) fn list_texts(&self) -> [&str; 3] {
        let inventory = self.inventory.as_deref().unwrap_or_default();
        [&self.template, &self.variables, inventory]
    }
}

fn count_word(template: &str, name: &str) -> usize {
    list_tags(template)
        .iter()
        .map(|tag| tag.count_word(name))
        .sum()
}

fn format_inventory(vars: &SiteVars) -> String {
    let mut text = format_groups(vars);
    for host in &vars.hosts {
        text += &format!("hostvars.{host}.{}", format_group_names(vars, host));

        // A later layer replaces the values of an earlier one.
        let mut effective = BTreeMap::new();
        effective.extend(vars.list_layers(host).into_iter().flatten());
        for (name, value) in effective {
            if !vars.secrets.contains(name) {
                text += &format_variable(&format!("hostvars.{host}.{name}"), value);
            }
        }
    }
    text
}

fn format_groups(vars: &SiteVars) -> String {
    let groups = vars.groups.iter();
    groups
        .map(|(group, hosts)| format!("groups.{group}: {hosts:?}\n"))
        .collect()
}

fn format_group_names(vars: &SiteVars, target: &str) -> String {
    let names = vars
        .targets
        .get(target)
        .map(|found| found.group_names.as_slice());
    format!("group_names: {:?}\n", names.unwrap_or_default())
}

fn format_variable(path: &str, value: &VarValue) -> String {
    let mut lines = String::new();
    if let VarValue::List(items) = value {
        for (index, item) in items.iter().enumerate() {
            lines += &format_variable(&format!("{path}[{index}]"), item);
        }
    } else if let VarValue::Map(pairs) = value {
        for (key, item) in pairs {
            lines += &format_variable(&format!("{path}[{}]", format_leaf(key)), item);
        }
    }

    if lines.is_empty() {
        return format!("{path}: {}\n", format_leaf(value));
    }
    lines
}

/// Formats a scalar or an empty collection, so that values of different types differ.
fn format_leaf(value: &VarValue) -> String {
    match value {
        VarValue::Null => "null".to_owned(),
        VarValue::Bool(flag) => flag.to_string(),
        VarValue::Integer(text) | VarValue::Float(text) | VarValue::Date(text) => text.clone(),
        VarValue::Text(text) if ["{{", "{%", "{#"].iter().any(|tag| text.contains(tag)) => {
            format!("!unsafe {text:?}")
        }
        VarValue::Text(text) | VarValue::Template(text) => format!("{text:?}"),
        VarValue::List(_) => "[]".to_owned(),
        VarValue::Map(_) => "{}".to_owned(),
        VarValue::Unusable(_) => "(unusable)".to_owned(),
    }
}
