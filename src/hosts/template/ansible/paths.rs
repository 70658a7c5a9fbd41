//! Filters for paths and URLs. None of them reads the file system.

use minijinja::Error;
use minijinja::value::Value;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::call::{Call, Table};
use super::python;

/// The path and URL filters that are available with and without `syntax: ansible`.
pub(super) const COMMON: Table = &[
    ("path_join", join),
    ("splitext", split_extension),
    ("urlsplit", split_url),
];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("basename", |call| Ok(split_name(call.text()?).1.into())),
    ("dirname", directory),
    ("urlencode", encode_url),
];

const ESCAPED_IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'_')
    .remove(b'.')
    .remove(b'-')
    .remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED_IN_QUERY.remove(b'/');

/// Splits a path after its last slash.
fn split_name(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

fn directory(call: &mut Call) -> Result<Value, Error> {
    let (directory, _) = split_name(call.text()?);
    Ok(match directory.trim_end_matches('/') {
        "" => directory.into(),
        trimmed => trimmed.into(),
    })
}

fn split_extension(call: &mut Call) -> Result<Value, Error> {
    let path = call.text()?;
    let name = split_name(path).1.trim_start_matches('.');
    let extension = name.rfind('.').map_or("", |dot| &name[dot..]);
    Ok(python::to_tuple([
        path[..path.len() - extension.len()].into(),
        extension.into(),
    ]))
}

fn join(call: &mut Call) -> Result<Value, Error> {
    call.bind([])?;
    if call.input.as_str().is_some() {
        return Ok(call.input.clone());
    }

    let mut path = std::path::PathBuf::new();
    for part in call.items()? {
        path.push(
            part.as_str()
                .ok_or_else(|| python::wrong_type("a part of a path", &part))?,
        );
    }
    Ok(path.display().to_string().into())
}

fn encode_url(call: &mut Call) -> Result<Value, Error> {
    if !python::is_collection(call.input) {
        return call.convert(|text| utf8_percent_encode(text, ESCAPED_IN_PATH).to_string());
    }

    let encode = |value: &Value| {
        python::to_text(value).map(|text| {
            utf8_percent_encode(&text, ESCAPED_IN_QUERY)
                .to_string()
                .replace("%20", "+")
        })
    };
    let mut fields = Vec::new();
    for (name, value) in python::list_pairs(call.input)? {
        fields.push(format!("{}={}", encode(&name)?, encode(&value)?));
    }
    Ok(fields.join("&").into())
}

/// Splits a URL into its components as leniently as Python's `urlsplit`.
fn split_url(call: &mut Call) -> Result<Value, Error> {
    let [part] = call.bind(["query"])?;
    let url = call.text()?.trim_start().replace(['\t', '\r', '\n'], "");

    let (rest, fragment) = url.split_once('#').unwrap_or((&url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = rest
        .split_once(':')
        .filter(|(scheme, _)| is_scheme(scheme))
        .unwrap_or(("", rest));
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };

    let login = authority.rsplit_once('@').map(|(login, _)| login);
    let address = authority.rsplit('@').next().unwrap_or_default();
    let (host, port) = match address
        .strip_prefix('[')
        .and_then(|address| address.split_once(']'))
    {
        Some((host, after)) => (host, after.trim_start_matches(':')),
        None => address.split_once(':').unwrap_or((address, "")),
    };
    let port = match port {
        "" => None,
        digits => Some(
            digits
                .parse::<u16>()
                .map_err(|_| call.error("found an invalid port"))?,
        ),
    };
    let host = if host.is_empty() {
        None
    } else {
        Some(host.to_lowercase())
    };

    let parts = Value::from_pairs([
        ("fragment", Value::from(fragment)),
        ("hostname", host.into()),
        ("netloc", authority.into()),
        (
            "password",
            login
                .and_then(|login| Some(login.split_once(':')?.1))
                .into(),
        ),
        ("path", path.into()),
        ("port", port.into()),
        ("query", query.into()),
        ("scheme", scheme.to_lowercase().into()),
        (
            "username",
            login.and_then(|login| login.split(':').next()).into(),
        ),
    ]);
    match part.text_or("")? {
        "" => Ok(parts),
        name => python::require_defined(parts.get_attr(name)?)
            .map_err(|_| call.error("knows no such part of a URL")),
    }
}

fn is_scheme(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && text.chars().all(is_allowed)
}
