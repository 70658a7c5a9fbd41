//! Durations with units, for every flag, variable and file. Pure.
//!
//! A bare number is left to each setting, since its unit and its syntax (octal, YAML 1.1) are those of the setting.

use std::time::Duration;

/// The most digits in a duration. humantime panics on some sums of billions of years, which need more digits.
const DIGITS_MAX: usize = 16;

/// A refused duration. The message follows the value in a sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    #[error("is not a duration such as 90s or 1h30m (units: ns, us, ms, s, m, h, d, w)")]
    Syntax,
    #[error("is too long or too precise")]
    TooLong,
    #[error("is not a whole number of {0}")]
    Fraction(&'static str),
}

/// The unit of a setting that cannot store a fraction.
#[derive(Clone, Copy, Debug)]
pub struct Unit(Duration, &'static str);

impl Unit {
    pub const MILLISECONDS: Self = Self(Duration::from_millis(1), "milliseconds");
    pub const SECONDS: Self = Self(Duration::from_secs(1), "seconds");
    pub const DAYS: Self = Self(Duration::from_secs(24 * 3600), "days");
}

/// Parses a sum of numbers with units, as Go and systemd write it: `1.5h10m`, `2d 30min`.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    if has_month_or_year(text) || has_split_number(text) {
        return Err(InvalidDuration::Syntax);
    }
    if text.matches(|letter: char| letter.is_ascii_digit()).count() > DIGITS_MAX {
        return Err(InvalidDuration::TooLong);
    }

    // etcd also accepts `.5s`.
    let zero = if text.starts_with('.') { "0" } else { "" };
    humantime::parse_duration(&format!("{zero}{text}")).map_err(|error| {
        if error == humantime::DurationError::NumberOverflow {
            InvalidDuration::TooLong
        } else {
            InvalidDuration::Syntax
        }
    })
}

/// Parses a duration that is a whole number of `unit`, and returns that number.
pub fn parse_whole<T: TryFrom<u128>>(text: &str, unit: Unit) -> Result<T, InvalidDuration> {
    let (length, step) = (parse(text)?.as_nanos(), unit.0.as_nanos());
    if !length.is_multiple_of(step) {
        return Err(InvalidDuration::Fraction(unit.1));
    }
    T::try_from(length / step).map_err(|_| InvalidDuration::TooLong)
}

/// Returns whether a text is meant as a duration, valid or not, rather than as a bare number.
pub fn has_unit(text: &str) -> bool {
    let is_number = text.parse::<f64>().is_ok() || text.contains(['x', 'X']);
    !is_number && text.contains(char::is_alphabetic)
}

/// Returns whether a unit is a month or a year. Whoever writes `1M` probably means a minute.
fn has_month_or_year(text: &str) -> bool {
    let mut units = text.split(|letter: char| !letter.is_alphabetic());
    units.any(|unit| unit == "M" || unit.starts_with("month") || unit.starts_with('y'))
}

/// Returns whether a number lacks its unit before the next one, as in `1 30s`. humantime would join them to 130.
fn has_split_number(text: &str) -> bool {
    let words = Vec::from_iter(text.split_whitespace());
    words.windows(2).any(|pair| {
        !pair[0].ends_with(char::is_alphabetic) && !pair[1].starts_with(char::is_alphabetic)
    })
}

#[cfg(test)]
mod tests {
    use super::InvalidDuration::{Fraction, Syntax, TooLong};
    use super::*;

    #[test]
    fn the_forms_of_go_and_of_the_manual_have_their_length() {
        for (text, microseconds) in [
            ("0", 0),
            ("0d", 0),
            ("3000ns", 3),
            ("100us", 100),
            ("100µs", 100),
            ("500ms", 500_000),
            ("1.5ms", 1500),
            (".5s", 500_000),
            ("1.5s", 1_500_000),
            ("1m", 60_000_000),
            ("1m0.25s", 60_250_000),
            ("30s1m", 90_000_000),
            ("1h30m", 5_400_000_000),
            ("1.5h", 5_400_000_000),
            ("1.5h10m", 6_000_000_000),
            ("2h45m0s", 9_900_000_000),
            ("1.1d", 95_040_000_000),
            ("1d12h", 129_600_000_000),
            ("1w 2 days 5min", 777_900_000_000),
            ("8760h", 31_536_000_000_000),
        ] {
            assert_eq!(
                parse(text),
                Ok(Duration::from_micros(microseconds)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_duration_is_exact_or_refused() {
        for (text, seconds) in [
            ("2000ms", Ok(2)),
            ("1500ms", Err(Fraction("seconds"))),
            ("0.1ns", Err(TooLong)),
            ("99999999999999w", Err(TooLong)),
            ("18446744073709551615s1000ms", Err(TooLong)),
        ] {
            assert_eq!(parse_whole::<u64>(text, Unit::SECONDS), seconds, "{text}");
        }
    }

    #[test]
    fn an_ambiguous_or_incomplete_duration_is_refused() {
        for text in [
            "", "1", "s", ".s", "1h1", "-1s", "1d-1h", "1.2.3s", "1s ago", "1,5s", "1M", "1h30M",
            "2 months", "1y", "1 30s", "1. 5s", "1 .5s",
        ] {
            assert_eq!(parse(text), Err(Syntax), "{text}");
        }
    }

    #[test]
    fn a_bare_number_has_no_unit() {
        assert!(!["60", "0x1d", "1e3", "-1"].into_iter().any(has_unit));
    }
}
