//! Placeholders that a template or an example left in a value.

/// The delimiters of placeholders.
const BRACKETS: [(&str, &str); 4] = [("<", ">"), ("{{", "}}"), ("${", "}"), ("%(", ")")];

/// The first placeholder in a text: `<token>`, `{{ token }}`, `${TOKEN}`, `%(token)` or `__TOKEN__`.
pub fn find(text: &str) -> Option<&str> {
    for (open, close) in BRACKETS {
        let Some((_, after)) = text.split_once(open) else {
            continue;
        };
        let start = text.len() - after.len() - open.len();
        match after.find(close) {
            Some(0) => {}
            Some(length) => {
                return text.get(start..text.len() - after.len() + length + close.len());
            }
            // A lone sign is no placeholder, but an opened variable is one.
            None if open.len() > 1 => return text.get(start..),
            None => {}
        }
    }
    let (_, after) = text.split_once("__")?;
    let (name, _) = after.split_once("__")?;
    let is_name = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    let start = text.len() - after.len() - 2;
    (!name.is_empty() && name.bytes().all(is_name)).then(|| &text[start..start + name.len() + 4])
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn placeholders_of_templates_and_examples_are_found() {
        for (text, expected) in [
            ("https://discovery.etcd.io/<token>", "<token>"),
            ("{{ private_ip }}:4001", "{{ private_ip }}"),
            ("${PRIVATE_IP}:4001", "${PRIVATE_IP}"),
            ("%(token)s", "%(token)"),
            ("x-__TOKEN_1__-y", "__TOKEN_1__"),
            ("${token", "${token"),
        ] {
            assert_eq!(find(text), Some(expected));
        }
        for text in [
            "",
            "10.0.0.1:4001",
            "a<b",
            "100%",
            "$private_ipv4",
            "n__1",
            "__init__",
            "a > b < c",
            "<>",
        ] {
            assert_eq!(find(text), None, "{text}");
        }
    }
}
