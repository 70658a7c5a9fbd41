//! The metrics of members, as `/metrics` shows them.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::Timestamp;

use crate::client::Request;
use crate::cluster::Address;
use crate::ctl::cluster::members::{self, Member};
use crate::ctl::session::Session;
use crate::ctl::{Exit, PORT};

/// The timeout for the answer of one member.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The values of a page.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics(Vec<Value>);

/// One value with its labels.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Value {
    name: String,
    labels: Vec<(String, String)>,
    /// The number.
    pub(crate) number: f64,
}

/// A member, and what it answered.
pub(crate) struct Answered {
    /// The member.
    pub(crate) member: Member,
    /// Its metrics, or why there are none.
    pub(crate) answer: Result<Report, String>,
}

/// The metrics of a member at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// Its metrics.
    pub(crate) metrics: Metrics,
    /// By how many seconds its clock is ahead of that of this host.
    pub(crate) clock_ahead: f64,
}

impl Value {
    /// The value of a label.
    pub(crate) fn label(&self, name: &str) -> &str {
        let label = self.labels.iter().find(|(label, _)| label == name);
        label.map_or("", |(_, value)| value)
    }
}

impl Metrics {
    /// Parse a page in the text format of Prometheus. Lines that are not valid are skipped.
    pub(crate) fn parse(text: &str) -> Self {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Self(lines.filter_map(parse_line).collect())
    }

    /// The number of a metric without labels, or of its first value.
    pub(crate) fn number(&self, name: &str) -> Option<f64> {
        self.all(name).next().map(|value| value.number)
    }

    /// The number; 0 if it is not there.
    pub(crate) fn number_or_0(&self, name: &str) -> f64 {
        self.number(name).unwrap_or_default()
    }

    /// The label of a metric that has one value.
    pub(crate) fn label(&self, name: &str, label: &str) -> String {
        let value = self.all(name).next();
        value.map_or_else(String::new, |value| value.label(label).to_owned())
    }

    /// All values of a metric.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |value| value.name == name)
    }
}

/// Ask all members at once.
///
/// # Errors
///
/// No member returns a list of members.
pub(crate) async fn ask_all(session: &Session) -> Result<Vec<Answered>, Exit> {
    let members = members::list(session).await?;
    let asked = members.into_iter().map(async |member| {
        let answer = ask(session, &member).await;
        Answered { member, answer }
    });
    Ok(join_all(asked).await)
}

async fn ask(session: &Session, member: &Member) -> Result<Report, String> {
    let started = Instant::now();
    let page = request(session, member, "/metrics").await?;
    let now = Timestamp::now().as_duration().as_secs_f64();
    let metrics = Metrics::parse(&page);
    // It read its clock about half a round trip ago.
    let there = metrics.number("oxetcd_clock_timestamp_seconds");
    let here = now - started.elapsed().as_secs_f64() / 2.0;
    let clock_ahead = there.map_or(0.0, |there| there - here);
    Ok(Report {
        metrics,
        clock_ahead,
    })
}

/// Request a page of one member.
///
/// # Errors
///
/// Why there is none, for people.
pub(crate) async fn request(
    session: &Session,
    member: &Member,
    page: &str,
) -> Result<String, String> {
    let url = member.client_urls.first().map_or("", String::as_str);
    let address = Address::parse_with_port(url, PORT)
        .map_err(|problem| format!("its client URL {problem}"))?;
    let request = Request {
        timeout: Some(TIMEOUT),
        ..Request::page(page)
    };
    let answer = session.client_of(vec![address]).send(&request).await;
    let answer = answer.map_err(|error| error.to_string())?;
    match answer.status {
        200 | 503 => Ok(String::from_utf8_lossy(&answer.body).into_owned()),
        404 => Err(format!("it has no {page}: not a member of oxetcd")),
        status => Err(format!("{page}: response with status {status}")),
    }
}

/// Parse `name{label="value",...} number`.
fn parse_line(line: &str) -> Option<Value> {
    let (before, number) = line.trim().rsplit_once(' ')?;
    let number = number.parse().ok()?;
    let (name, rest) = before.split_once('{').unwrap_or((before, "}"));
    let mut labels = Vec::new();
    let mut rest = rest.strip_suffix('}')?;
    while let Some((label, after)) = rest.split_once("=\"") {
        let (value, after) = parse_quoted(after)?;
        labels.push((label.trim_start_matches(',').to_owned(), value));
        rest = after;
    }
    Some(Value {
        name: name.to_owned(),
        labels,
        number,
    })
}

/// The text up to the closing quote, and what follows it.
fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => match letters.next()?.1 {
                'n' => value.push('\n'),
                escaped => value.push(escaped),
            },
            _ => value.push(letter),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_parsed() {
        let metrics = Metrics::parse(
            "# TYPE a gauge\na 1\nb{x=\"1\",y=\"a\\\"b, }{\"} 2.5\nb{x=\"2\",y=\"\"} +Inf\nbroken\nc{x=} 1\n",
        );
        assert_eq!(metrics.number("a"), Some(1.0));
        assert_eq!(metrics.label("b", "y"), "a\"b, }{");
        let numbers: Vec<f64> = metrics.all("b").map(|value| value.number).collect();
        assert_eq!(numbers, [2.5, f64::INFINITY]);
        assert_eq!(metrics.number("broken"), None);
    }
}
