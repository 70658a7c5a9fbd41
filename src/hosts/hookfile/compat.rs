//! The announcer that a stored service has for hosts of release 0.6.0 or older.

use serde_json::{Value, json};

use crate::schema::announcer::{Announcer, SANDBOX, UnitParts};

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
}
