//! Recognizes text that a tool for secrets has encrypted.

/// Returns the first line of `value` that has ciphertext, and the tool that has encrypted it.
pub fn find_ciphertext(value: &[u8]) -> Option<(usize, &'static str)> {
    for (index, line) in str::from_utf8(value).ok()?.lines().enumerate() {
        if line.trim_start().starts_with('#') {
            continue;
        }
        if line.contains("$ANSIBLE_VAULT;") && line.contains(";AES") {
            return Some((index + 1, "ansible-vault"));
        }
        if line.contains("ENC[AES256_GCM,data:") {
            return Some((index + 1, "sops"));
        }
    }
    None
}

/// Returns whether `value` is a file as a locked clone of git-crypt has it.
pub fn is_from_git_crypt(value: &[u8]) -> bool {
    value.starts_with(b"\0GITCRYPT\0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ciphertext_is_found_but_a_mention_is_not() {
        for (text, expected) in [
            (
                "$ANSIBLE_VAULT;1.1;AES256\n6162",
                Some((1, "ansible-vault")),
            ),
            (
                "a: !vault |\n  $ANSIBLE_VAULT;1.2;AES256;prod\n  6162",
                Some((2, "ansible-vault")),
            ),
            (
                "A=1\nB=ENC[AES256_GCM,data:YQ==,iv:YQ==,tag:YQ==,type:str]",
                Some((2, "sops")),
            ),
            ("cat $ANSIBLE_VAULT_PASSWORD_FILE", None),
            ("# $ANSIBLE_VAULT;1.1;AES256\ncipher: AES256_GCM", None),
        ] {
            assert_eq!(find_ciphertext(text.as_bytes()), expected, "{text}");
        }
    }
}
