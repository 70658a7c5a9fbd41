//! Counts in messages.

use std::fmt::Display;

/// Returns the count, followed by the words that agree with it: `1 key`, `2 keys`.
pub fn counted<N>(count: N, one: &str, several: &str) -> String
where
    N: Display + PartialEq + From<u8>,
{
    let words = if count == N::from(1) { one } else { several };
    format!("{count} {words}")
}

/// The maximum number of host names in one message.
const NAMED_MAX: usize = 20;

/// Joins the names of hosts, and only counts those beyond `NAMED_MAX`.
pub fn join_names<'n>(names: impl IntoIterator<Item = &'n str>) -> String {
    let names = Vec::from_iter(names);
    match names.len() {
        0 => "no host".to_owned(),
        1..=NAMED_MAX => names.join(", "),
        count => format!(
            "{} and {} more",
            names[..NAMED_MAX].join(", "),
            count - NAMED_MAX
        ),
    }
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
