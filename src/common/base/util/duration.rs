//! Durations with units, for every flag, variable and file. Pure.
//!
//! A bare number is left to each setting, since its unit and its syntax (octal, YAML 1.1) are those of the setting.

use std::time::Duration;

use jiff::SignedDuration;

/// A refused duration. The message follows the value in a sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    #[error("is not a duration such as 90s or 1h30m (units: ns, us, ms, s, m, h, d, w)")]
    Syntax,
    #[error("is too long")]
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
    // jiff also reads `PT90S` and `00:01:30`, which stored hooks and cloud-configs may have.
    if let Ok(length) = text.parse::<SignedDuration>() {
        return length.try_into().map_err(|_| InvalidDuration::Syntax);
    }

    // Add up the terms of the other forms. jiff refuses days, `.5s`, `1.5h10m` and `30s1m`.
    let is_digit = |letter: char| letter.is_ascii_digit() || letter == '.';
    let (mut rest, mut total) = (text, Duration::ZERO);
    loop {
        let (number, after) = rest.split_at(rest.find(|c| !is_digit(c)).unwrap_or(rest.len()));
        let (unit, after) = after.split_at(after.find(is_digit).unwrap_or(after.len()));
        let unit = parse_unit(unit.trim()).ok_or(InvalidDuration::Syntax)?;

        let sum = total.checked_add(multiply(unit, number)?);
        total = sum.ok_or(InvalidDuration::TooLong)?;
        if after.is_empty() {
            return Ok(total);
        }
        rest = after;
    }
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
    !is_number && text.contains(|letter: char| letter.is_alphabetic() || letter == ':')
}

fn parse_unit(name: &str) -> Option<Duration> {
    match name {
        "d" | "day" | "days" => Some(Unit::DAYS.0),
        "w" | "week" | "weeks" => Some(Unit::DAYS.0 * 7),
        _ => Duration::try_from(format!("1{name}").parse::<SignedDuration>().ok()?).ok(),
    }
}

/// Multiplies in integers, so that `1.1d` is a whole number of seconds.
fn multiply(unit: Duration, number: &str) -> Result<Duration, InvalidDuration> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || fraction.contains('.') {
        return Err(InvalidDuration::Syntax);
    }

    let product = || {
        let scaled = digits.parse::<u128>().ok()?.checked_mul(unit.as_nanos())?;
        let nanos = scaled / 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        (nanos <= Duration::MAX.as_nanos()).then_some((scaled, nanos))
    };
    match product().ok_or(InvalidDuration::TooLong)? {
        // Zero often means that there is no limit.
        (1.., 0) => Err(InvalidDuration::Fraction("nanoseconds")),
        (_, nanos) => Ok(Duration::from_nanos_u128(nanos)),
    }
}

#[cfg(test)]
mod tests {
    use super::InvalidDuration::{Fraction, Syntax, TooLong};
    use super::*;

    #[test]
    fn the_forms_of_go_and_of_the_manual_have_their_length() {
        for (text, microseconds) in [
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
    fn the_other_forms_of_stored_documents_have_their_length() {
        for (text, milliseconds) in [
            ("0.333h", 1_198_800),
            ("0.0001d", 8640),
            ("PT90S", 90_000),
            ("00:01:30", 90_000),
            ("+90s", 90_000),
            ("1,5m", 90_000),
            ("1h, 30m", 5_400_000),
            ("500 milliseconds", 500),
        ] {
            assert!(has_unit(text), "{text}");
            assert_eq!(
                parse(text),
                Ok(Duration::from_millis(milliseconds)),
                "{text}"
            );
        }
    }

    #[test]
    fn a_duration_is_exact_or_refused() {
        for (text, seconds) in [
            ("2000ms", Ok(2)),
            ("1500ms", Err(Fraction("seconds"))),
            ("0.1ns", Err(Fraction("nanoseconds"))),
            ("99999999999999w", Err(TooLong)),
            ("18446744073709551615s1000ms", Err(TooLong)),
        ] {
            assert_eq!(parse_whole::<u64>(text, Unit::SECONDS), seconds, "{text}");
        }
    }

    #[test]
    fn an_ambiguous_or_incomplete_duration_is_refused() {
        for text in [
            "", "1", "s", ".s", "1h1", "-1s", "1d-1h", "1.2.3s", "1s ago", "1M", "1h30M",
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
