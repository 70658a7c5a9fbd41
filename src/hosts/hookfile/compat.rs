//! `KEYS` and `TEMPLATE_KEYS` of `oxetcd::hook`, whose lengths are part of their types: a selection of the rows of the
//! schema. Also the announcer that a stored service has for hosts of release 0.6.0 or older.

use serde_json::{Value, json};

use crate::schema::announcer::{Announcer, SANDBOX, UnitParts};
use crate::schema::keys::{HOOK_KEYS, HookKey, HookKind, TEMPLATE_ITEM_KEYS};

/// One key of the schema, as help and man page show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDoc {
    /// The key.
    pub name: &'static str,
    /// Its default, or an example if it has none.
    pub value: &'static str,
    /// Whether `value` is the default.
    pub is_default: bool,
    /// Its description, with its unit.
    pub help: &'static str,
    /// The hooks that take it.
    pub of: HookKind,
}

/// The keys that a hook has in every release, in the order they are shown. `key` is required, and `command` without `templates`.
#[rustfmt::skip]
pub const KEYS: [KeyDoc; 15] = select(HOOK_KEYS, [
    "key", "command", "recursive", "user", "environment", "timeout", "on-failure", "debounce", "initial", "json", "retry",
    "concurrency", "templates", "once", "wait",
]);

/// The keys of an item of `templates`. `dest` is required, and one of `source` and `inline`.
pub const TEMPLATE_KEYS: [KeyDoc; 6] = select(
    TEMPLATE_ITEM_KEYS,
    ["source", "inline", "dest", "mode", "owner", "check"],
);

/// Returns the rows with these names. A name without a row does not compile.
const fn select<const N: usize>(rows: &[HookKey], names: [&str; N]) -> [KeyDoc; N] {
    let mut selected = [find(rows, names[0]); N];
    let mut at = 1;
    while at < N {
        selected[at] = find(rows, names[at]);
        at += 1;
    }
    selected
}

const fn find(rows: &[HookKey], name: &str) -> KeyDoc {
    match rows {
        // `==` on strings is not const.
        [row, ..] if row.name.eq_ignore_ascii_case(name) => KeyDoc {
            name: row.name,
            value: row.value,
            is_default: row.is_default,
            help: row.help,
            of: row.of,
        },
        [_, rest @ ..] => find(rest, name),
        [] => panic!("a released key is missing in the schema"),
    }
}

/// Returns the item of `files` from which hosts of release 0.6.0 or older render their announcer.
pub fn to_announcer_item(announcer: &Announcer) -> Value {
    let template = announcer.assemble(&UnitParts {
        host: "{{ host.name }}",
        address: "{{ host.address }}",
        bracketed_address: "{{ '[' ~ host.address ~ ']' if ':' in host.address else host.address }}",
        dependencies: format!("BindsTo={}", announcer.unit),
        stop_delay: "3",
        // Escape `{`, so that the check has no tag of Jinja.
        check: announcer.format_check().replace('{', r"\x7b"),
        sandbox: SANDBOX,
    });
    json!({"dest": announcer.to_path(), "inline": template, "mode": "0644"})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::probe::Probe;

    #[test]
    fn a_command_is_escaped_for_the_shell_systemd_and_jinja() {
        let probe = Probe {
            command: Some(String::from("date +%s\necho \"${#a}\" 'b'")),
            ..Probe::default()
        };
        let item = to_announcer_item(&Announcer::new(("p", "a"), "a.service", probe, None));
        let template = item["inline"].as_str().expect("a template");
        assert!(template.contains(r#" 'date +%%s\x0aecho \"$\x7b#a}\" '\\''b'\\'''""#));
    }

    #[test]
    fn the_released_tables_keep_their_order_and_values() {
        let row = |key: KeyDoc| (key.name, key.value, key.is_default, key.of);
        assert_eq!(
            row(KEYS[1]),
            ("command", "[reload, --now]", false, HookKind::Any)
        );
        assert_eq!(row(KEYS[10]), ("retry", "0", true, HookKind::Events));
        assert_eq!(
            row(TEMPLATE_KEYS[2]),
            ("dest", "/etc/app.conf", false, HookKind::State)
        );
    }
}
