//! Numbers as the command line of 0.4 read them: Go's prefixes select the base.

use std::num::IntErrorKind;

use oxetcd_base::util::duration::{self, Unit};

/// Parse an unsigned number: `0x3c` is hexadecimal, `074` octal, anything else decimal.
///
/// # Errors
///
/// It is not such a number, or larger than 64 bits.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    let digits = text.trim_prefix('+');
    let (digits, base, name) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&digits[2..], 16, "hexadecimal"),
        [b'0', _, ..] => (&digits[1..], 8, "octal (a leading 0 means octal)"),
        _ => (digits, 10, "decimal"),
    };
    // The library would accept another sign here.
    if digits.starts_with('+') {
        return Err(format!("not a valid {name} number"));
    }
    u64::from_str_radix(digits, base).map_err(|error| {
        if *error.kind() == IntErrorKind::PosOverflow {
            "the number is too large".to_owned()
        } else if digits.starts_with('-') {
            "expected a number, 0 or more".to_owned()
        } else if digits.contains(['.', ',']) {
            "expected a whole number".to_owned()
        } else {
            format!("not a valid {name} number")
        }
    })
}

/// Parses a number of seconds as [`parse`] does, or a duration of whole seconds.
pub(crate) fn parse_whole_seconds(text: &str) -> Result<u64, String> {
    parse_duration(text, Unit::SECONDS, parse)
}

/// Parses the lifetime of a certificate into seconds. It needs a unit, because a number that is meant as days would lock the client out at once.
pub(crate) fn parse_lifetime(text: &str) -> Result<u64, String> {
    let seconds = parse_whole_seconds(text)?;
    if seconds > 0 && !duration::has_unit(text) {
        return Err(format!(
            "it needs a unit: write {seconds}d for days, or {seconds}s for seconds"
        ));
    }
    Ok(seconds)
}

/// Parses the TTL of a v3 lease, whose bare number is decimal and signed, as in etcd.
pub(crate) fn parse_lease_ttl(text: &str) -> Result<i64, String> {
    parse_duration(text, Unit::SECONDS, str::parse::<i64>)
}

/// Returns a duration as a whole number of `unit`. `bare` parses a number without a unit.
pub(crate) fn parse_duration<T: TryFrom<u128>, E: ToString>(
    text: &str,
    unit: Unit,
    bare: fn(&str) -> Result<T, E>,
) -> Result<T, String> {
    if duration::has_unit(text) {
        return duration::parse_whole(text, unit).map_err(|error| format!("it {error}"));
    }
    bare(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_fraction_is_not_taken_for_octal() {
        for text in ["0.1", "0,5", "1.5"] {
            assert_eq!(parse(text), Err(String::from("expected a whole number")));
        }
    }

    #[test]
    fn a_prefix_selects_the_base() {
        for (text, number) in [
            ("60", 60),
            ("0x3c", 60),
            ("0X3C", 60),
            ("074", 60),
            ("+60", 60),
            ("0", 0),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse(text), Ok(number), "{text}");
        }
        for text in [
            "",
            "-1",
            "1.5",
            "0x",
            "08",
            "++1",
            "0x+1",
            "1 ",
            "ü",
            "18446744073709551616",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
