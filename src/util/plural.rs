//! Counts in messages.

use std::fmt::Display;

/// Returns the count, followed by the words that agree with it: `1 key`, `2 keys`.
pub(crate) fn counted<N>(count: N, one: &str, several: &str) -> String
where
    N: Display + PartialEq + From<u8>,
{
    let words = if count == N::from(1) { one } else { several };
    format!("{count} {words}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let texts = [0_u64, 1, 2, 11].map(|count| counted(count, "key", "keys"));
        assert_eq!(texts, ["0 keys", "1 key", "2 keys", "11 keys"]);
        assert_eq!(counted(0.6_f64.round(), "day", "days"), "1 day");
    }
}
