//! Implements Ansible's and Jinja's template filters for numbers and booleans.

use minijinja::Error;
use minijinja::value::Value;

use super::call::{Call, Table};
use super::python::{self, is_float, is_number, to_float};
use crate::text::invalid;

/// The filters that are available both in the default syntax and under `syntax: ansible`.
pub(super) const COMMON: Table = &[
    ("human_readable", to_human_size),
    ("human_to_bytes", from_human_size),
    ("log", logarithm),
    ("pow", power),
    ("root", root),
];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("bool", convert_to_bool),
    ("filesizeformat", format_file_size),
    ("float", convert_to_float),
    ("int", convert_to_integer),
    ("round", round),
];

/// The unit letters for byte sizes. Each unit is 1024 times the previous unit.
const UNITS: &str = "BKMGTPEZY";

fn convert_to_bool(call: &mut Call) -> Result<Value, Error> {
    call.bind([])?;
    let is_true = match call.input.as_str() {
        Some(text) => matches!(text.to_lowercase().as_str(), "true" | "yes" | "on" | "1"),
        None => to_float(call.input).is_ok_and(|number| number == 1.0),
    };
    Ok(is_true.into())
}

fn convert_to_float(call: &mut Call) -> Result<Value, Error> {
    let [default] = call.bind(["default"])?;
    Ok(parse_float(call.input).map_or(default.or(0.0), Value::from))
}

fn convert_to_integer(call: &mut Call) -> Result<Value, Error> {
    let [default, base] = call.bind(["default", "base"])?;
    let base = u32::try_from(base.or(10))?;
    if call.input.is_integer() {
        return Ok(call.input.clone());
    }
    if let Some(number) = call
        .input
        .as_str()
        .and_then(|text| parse_integer(text, base))
    {
        return Ok(from_integer(number));
    }

    match parse_float(call.input) {
        Some(number) if number.is_finite() => truncate(number),
        _ => Ok(default.or(0)),
    }
}

fn parse_integer(text: &str, base: u32) -> Option<i128> {
    let text = remove_separators(text)?.to_lowercase();
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));

    let (base, digits) = match (base, digits.split_at_checked(2)) {
        (0 | 16, Some(("0x", digits))) => (16, digits),
        (0 | 8, Some(("0o", digits))) => (8, digits),
        (0 | 2, Some(("0b", digits))) => (2, digits),
        (2..=36, _) => (base, digits),
        _ => (10, digits),
    };
    i128::from_str_radix(&format!("{sign}{digits}"), base).ok()
}

fn parse_float(value: &Value) -> Option<f64> {
    match value.as_str() {
        Some(text) => remove_separators(text)?.parse().ok(),
        None => to_float(value).ok(),
    }
}

/// Removes surrounding whitespace and digit separators, so that `1_000` becomes `1000`. Returns
/// `None` for a leading, trailing or doubled underscore.
fn remove_separators(text: &str) -> Option<String> {
    let groups = text.trim().split('_');
    if groups.clone().any(str::is_empty) {
        return None;
    }
    Some(groups.collect())
}

fn from_integer(number: i128) -> Value {
    i64::try_from(number).map_or(number.into(), Value::from)
}

pub(super) fn truncate(number: f64) -> Result<Value, Error> {
    let digits = format!("{:.0}", number.trunc());
    digits
        .parse()
        .map(from_integer)
        .map_err(|_| invalid("a number is out of range"))
}

fn round(call: &mut Call) -> Result<Value, Error> {
    let [precision, method] = call.bind(["precision", "method"])?;
    let number = to_float(call.input)?;
    let precision = i8::try_from(precision.or(0))?;
    let scale = 10_f64.powi(precision.into());

    // Add 0.0 after `ceil` and `floor` to turn -0.0 into 0.0, as in Jinja.
    let rounded = match method.text_or("common")? {
        "ceil" => return Ok(((number * scale).ceil() / scale + 0.0).into()),
        "floor" => return Ok(((number * scale).floor() / scale + 0.0).into()),
        "common" => match usize::try_from(precision) {
            Ok(_) if call.input.is_integer() => return Ok(call.input.clone()),
            // Round by formatting, because multiplying by the scale would add a floating-point error.
            Ok(digits) => format!("{number:.digits$}").parse().map_err(invalid)?,
            Err(_) => {
                let step = 10_f64.powi(-i32::from(precision));
                (number / step).round_ties_even() * step
            }
        },
        _ => return Err(call.error("needs the method common, ceil or floor")),
    };

    if is_float(call.input) {
        Ok(rounded.into())
    } else {
        truncate(rounded)
    }
}

/// Returns `left % right` as in Python, where the result has the sign of `right`.
pub(super) fn remainder(left: &Value, right: &Value) -> Result<Value, Error> {
    let dividend = to_float(left)?;
    let divisor = to_float(right)?;
    if divisor == 0.0 {
        return Err(invalid("division by zero"));
    }

    if is_float(left) || is_float(right) {
        let rest = dividend % divisor;
        let rest = if rest * divisor < 0.0 {
            rest + divisor
        } else {
            rest
        };
        return Ok(rest.copysign(divisor).into());
    }

    let divisor = i128::try_from(right.clone())?;
    let rest = i128::try_from(left.clone())?.wrapping_rem_euclid(divisor);
    Ok(from_integer(if divisor < 0 && rest > 0 {
        rest + divisor
    } else {
        rest
    }))
}

/// Adds two numbers, or concatenates two lists.
pub(super) fn add(left: &Value, right: &Value) -> Result<Value, Error> {
    if python::is_list(left) && python::is_list(right) {
        return Ok(left.try_iter()?.chain(right.try_iter()?).collect());
    }
    if [left, right]
        .iter()
        .any(|value| is_float(value) || !is_number(value))
    {
        return Ok((to_float(left)? + to_float(right)?).into());
    }

    let sum = i128::try_from(left.clone())?.checked_add(right.clone().try_into()?);
    sum.map(from_integer)
        .ok_or_else(|| invalid("a number is out of range"))
}

fn logarithm(call: &mut Call) -> Result<Value, Error> {
    let [base] = call.bind(["base"])?;
    let base = to_float(&base.or(std::f64::consts::E))?;
    let number = to_float(call.input)?;
    require_finite(
        call,
        if base == 10.0 {
            number.log10()
        } else {
            number.log(base)
        },
    )
}

fn power(call: &mut Call) -> Result<Value, Error> {
    let [exponent] = call.bind(["y"])?;
    require_finite(
        call,
        to_float(call.input)?.powf(to_float(exponent.required()?)?),
    )
}

fn root(call: &mut Call) -> Result<Value, Error> {
    let [degree] = call.bind(["base"])?;
    let degree = to_float(&degree.or(2))?;
    let number = to_float(call.input)?;
    require_finite(
        call,
        if degree == 2.0 {
            number.sqrt()
        } else {
            number.powf(degree.recip())
        },
    )
}

fn require_finite(call: &Call, result: f64) -> Result<Value, Error> {
    if !result.is_finite() {
        return Err(call.error("has no finite result for this number"));
    }
    Ok(result.into())
}

fn format_file_size(call: &mut Call) -> Result<Value, Error> {
    let [is_binary] = call.bind(["binary"])?;
    let size = parse_float(call.input).ok_or_else(|| call.error("needs a number"))?;
    Ok(minijinja_contrib::filters::filesizeformat(size.trunc(), Some(is_binary.is_true())).into())
}

fn list_units() -> impl Iterator<Item = (char, f64)> {
    UNITS
        .chars()
        .zip((0..).map(|exponent| 1024_f64.powi(exponent)))
}

fn to_human_size(call: &mut Call) -> Result<Value, Error> {
    let [is_bits, unit] = call.bind(["isbits", "unit"])?;
    let size = to_float(call.input)?;
    let unit = unit.text_or("")?.to_uppercase();

    let fits = |(letter, factor): &(char, f64)| {
        if unit.is_empty() {
            size >= *factor
        } else {
            unit == letter.to_string()
        }
    };
    let (letter, factor) = list_units().filter(fits).last().unwrap_or(('B', 1.0));

    let noun = if is_bits.is_true() { "bits" } else { "Bytes" };
    let suffix = if letter == 'B' {
        noun.to_owned()
    } else {
        format!("{letter}{}", &noun[..1])
    };
    Ok(format!("{:.2} {suffix}", size / factor).into())
}

fn from_human_size(call: &mut Call) -> Result<Value, Error> {
    let [default_unit, is_bits] = call.bind(["default_unit", "isbits"])?;
    let not_a_size = || call.error("needs a size such as 512, 1.5G or 10 MB");

    let text = call.to_text()?;
    let rest = text.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let number: f64 = text[..text.len() - rest.len()]
        .parse()
        .map_err(|_| not_a_size())?;
    let unit = match rest.trim() {
        "" => default_unit.text_or("B")?,
        unit => unit,
    };

    let suffix = if is_bits.is_true() { 'b' } else { 'B' };
    let is_named = |(letter, _): &(char, f64)| {
        unit.to_uppercase() == letter.to_string() || unit == format!("{letter}{suffix}")
    };
    let (_, factor) = list_units().find(is_named).ok_or_else(not_a_size)?;
    truncate((number * factor).round_ties_even())
}
