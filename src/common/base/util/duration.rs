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
    // This also reads `PT90S` and `00:01:30`, but no days, and units only in descending order.
    if let Ok(length) = text.parse::<SignedDuration>() {
        return length.try_into().map_err(|_| InvalidDuration::Syntax);
    }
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
    fn a_duration_is_exact_or_refused() {
        for (text, seconds) in [
            ("90s", Ok(90)),
            ("2000ms", Ok(2)),
            ("1.5h10m", Ok(6000)),
            ("30s1m", Ok(90)),
            (".5m", Ok(30)),
            ("1.1d", Ok(95_040)),
            ("1w 2 days 5min", Ok(777_900)),
            ("PT1M", Ok(60)),
            ("0d", Ok(0)),
            ("1500ms", Err(Fraction("seconds"))),
            ("0.1ns", Err(Fraction("nanoseconds"))),
            ("99999999999999999999w", Err(TooLong)),
        ] {
            assert_eq!(parse_whole::<u64>(text, Unit::SECONDS), seconds, "{text}");
        }
        for text in [
            "", "1", "s", ".s", "1h1", "-1s", "1d-1h", "1M", "1y", "1.2.3s", "1s ago",
        ] {
            assert_eq!(parse(text), Err(Syntax), "{text}");
        }
        assert!(!["60", "0x1d", "1e3", "-1"].into_iter().any(has_unit));
    }
}
