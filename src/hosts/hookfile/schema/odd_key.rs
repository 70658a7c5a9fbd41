//! Recognizes a watched key that is valid, but that nobody is likely to write. This module does no I/O.
//!
//! A key is always taken literally, so a hook with such a key waits for changes that never come.

use oxetcd_base::yaml::report::quoted;

/// The quotes that end up inside a key, from a word processor or from quoting twice.
const QUOTES: [char; 9] = ['"', '\'', '`', '‘', '’', '“', '”', '„', '«'];

/// Returns a warning if the normalized `key` looks like a mistake.
pub fn warn_of_odd_key(key: &str) -> Option<String> {
    let tests = [
        find_invisible_character,
        find_quote,
        find_address,
        find_placeholder,
        find_pattern,
        find_list,
        find_stray_character,
    ];
    let mistake = tests.into_iter().find_map(|test| test(key))?;
    Some(format!("the key {} {mistake}", quoted(key)))
}

fn find_invisible_character(key: &str) -> Option<String> {
    if key.contains(['\n', '\r']) {
        return Some(String::from(
            "has a line break; write it on the line of `key:`, and several keys as a list",
        ));
    }

    let has_no_width = |letter| {
        matches!(
            letter,
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}'
        )
    };
    let letter = key.chars().find(|&letter| {
        letter.is_control() || letter.is_whitespace() && letter != ' ' || has_no_width(letter)
    })?;
    let name = match letter {
        '\u{a0}' | '\u{202f}' => "a no-break space",
        '\t' => "a tab",
        _ => "an invisible character",
    };
    Some(format!(
        "has {name} (U+{:04X}), which counts as part of the name; remove it",
        u32::from(letter)
    ))
}

fn find_quote(key: &str) -> Option<String> {
    let name = key.trim_start_matches('/');
    if !name.starts_with(QUOTES) && !name.ends_with(QUOTES) {
        return None;
    }
    Some(String::from(
        "has a quote that counts as part of the name; remove it",
    ))
}

/// Recognizes a URL, the path of a request, and a key as our own tables label it.
fn find_address(key: &str) -> Option<String> {
    let name = key.trim_start_matches('/');
    if let Some(meant) = name.strip_prefix("v3:") {
        return Some(format!(
            "does not select a keyspace; write {} with `api: v3`",
            quoted(meant)
        ));
    }

    let first = name.split('/').next().unwrap_or_default();
    let is_url = name.starts_with(&format!("{first}//")) && first.ends_with(':');
    let request_path = key.split_once("/v2/keys/");
    match request_path {
        Some((before, meant)) if is_url || before.is_empty() || first.contains(':') => {
            let meant = meant.split('?').next().unwrap_or_default();
            Some(format!(
                "is the address of a request; write only the key, {}",
                quoted(&format!("/{meant}"))
            ))
        }
        Some(_) | None if is_url => Some(String::from(
            "is a URL; write only the key, and name the servers in /etc/etcd/client.conf",
        )),
        Some(_) | None => None,
    }
}

/// Recognizes a variable of a shell, of systemd, of Jinja or of a manual.
fn find_placeholder(key: &str) -> Option<String> {
    let is_name_start = |letter: char| letter.is_alphabetic() || "{(_".contains(letter);
    let mut after_dollars = key.split('$').skip(1);
    let is_specifier =
        |rest: &str| rest.starts_with(['H', 'l', 'i', 'I', 'm', 'n', 'N', 's', '{', '(']);

    let has_placeholder = after_dollars.any(|rest| rest.starts_with(is_name_start))
        || key.split('%').skip(1).any(is_specifier)
        || key.contains('{') && key.contains('}') && !key.contains(',')
        || key.contains("{{")
        || key.contains('<') && key.contains('>');
    if !has_placeholder {
        return None;
    }

    let directory = find_directory_above(key, &['$', '%', '{', '<']);
    Some(format!(
        "has a placeholder that nothing replaces; write the name itself, or watch {directory}"
    ))
}

/// Recognizes a glob or a regular expression. Brackets alone may enclose an IPv6 address.
fn find_pattern(key: &str) -> Option<String> {
    let is_pattern = key.contains(['*', '?', '|'])
        || key.contains('{') && key.contains('}')
        || key.contains('[') && key.contains(']') && !key.contains(':')
        || key.trim_start_matches('/').starts_with('^')
        || key.ends_with('$')
        || key.contains(".+")
        || ["/...", "/#", "/+"].iter().any(|end| key.ends_with(end));
    if !is_pattern {
        return None;
    }

    let unanchored = key.trim_start_matches("/^").trim_start_matches('^');
    let last = unanchored.trim_end_matches(['$', '.', '#']);
    let directory = find_directory_above(last, &['*', '?', '|', '{', '[', '(', '+']);
    Some(format!(
        "is no pattern, and matches only a key of exactly that name; to watch all keys below {directory}, \
         write {directory}, in an event hook with `recursive: true`"
    ))
}

fn find_list(key: &str) -> Option<String> {
    let separators = [" /", ",/", ";/", ", "];
    if !separators.iter().any(|separator| key.contains(separator)) {
        return None;
    }
    Some(String::from(
        "is one key with a space or a separator in its name; write several keys as a list, such as [/a, /b]",
    ))
}

fn find_stray_character(key: &str) -> Option<String> {
    let has_padded_name = key.split('/').any(|name| name.trim() != name);
    let mistake = if has_padded_name {
        "has a space that counts as part of the name; remove it"
    } else if key.contains(" --") || key.ends_with(" -r") {
        "includes an option; write it as a setting, such as `recursive: true`"
    } else if key.contains("# ") {
        "includes a comment; put a space before the #"
    } else if key.ends_with([',', ';']) {
        "ends in a separator that counts as part of the name; remove it"
    } else if key.contains('\\') && !key.contains("\\x") {
        "has a backslash that counts as part of the name; separate directories with /"
    } else {
        return None;
    };
    Some(mistake.to_owned())
}

/// Returns the directory above the first name in `key` that has one of `signs`, or else `key`.
fn find_directory_above(key: &str, signs: &[char]) -> String {
    let plain_names = key.split('/').take_while(|name| !name.contains(signs));
    let directory = Vec::from_iter(plain_names).join("/");
    match directory.trim_end_matches('/') {
        "" => String::from("/"),
        directory => directory.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_mistake_is_named_with_its_remedy() {
        for (key, expected) in [
            ("/services/*", "write /services,"),
            ("/services/**", "write /services,"),
            ("/services/*/port", "write /services,"),
            ("services/web-?", "write services,"),
            ("/services/web[0-9]", "write /services,"),
            ("/services/{web,db}", "write /services,"),
            ("/services/(web|db)", "write /services,"),
            ("/^/services/.+$", "write /services,"),
            ("/services/...", "write /services,"),
            ("/services/#", "write /services,"),
            ("/*", "write /,"),
            ("/app\u{a0}", "a no-break space (U+00A0)"),
            ("/\u{200b}/app", "an invisible character (U+200B)"),
            ("/app\n", "a line break"),
            ("/app ", "a space that"),
            ("/“/app”", "a quote"),
            ("/'/app'", "a quote"),
            (
                "/http://127.0.0.1:4001/v2/keys/app?wait=true",
                "only the key, \"/app\"",
            ),
            ("/localhost:2379/v2/keys/app", "only the key, \"/app\""),
            ("/v2/keys/app", "only the key, \"/app\""),
            ("/etcd://db1/app", "is a URL"),
            ("/v3:/app", "write \"/app\" with `api: v3`"),
            ("/config/$ENV/app", "or watch /config"),
            ("/config/${ENV}", "or watch /config"),
            ("/config/{{ env }}", "or watch /config"),
            ("/config/{env}", "or watch /config"),
            ("/hosts/%m", "or watch /hosts"),
            ("/hosts/<name>", "or watch /hosts"),
            ("/a /b", "as a list"),
            ("/a,/b", "as a list"),
            ("/app --recursive", "an option"),
            ("/app# the port", "a comment"),
            ("/app,", "ends in a separator"),
            ("/\\config\\app", "a backslash"),
        ] {
            let warning = warn_of_odd_key(key).expect(key);
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn unusual_keys_of_real_programs_are_no_mistake() {
        for key in [
            "/",
            "traefik/http",
            "/services/web/[2001:db8::1]:80",
            "/services/web/10.0.0.1:80",
            "/_coreos.com/fleet/units/app@1.service",
            "/units/srv\\x2dcache.mount",
            "/config/My App",
            "/config/größe",
            "/users/o'brien",
            "/routes/%2Fapi",
            "/ldap/cn=a,dc=b",
            "/api/v2/keys/rotation",
        ] {
            assert_eq!(warn_of_odd_key(key), None);
        }
    }
}
