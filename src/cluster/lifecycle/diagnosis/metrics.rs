//! The metrics of members, as `/metrics` shows them.

/// The samples of one scrape.
#[derive(Clone, Debug, Default)]
pub struct Metrics(Vec<Value>);

/// One value with its labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Value {
    name: String,
    labels: Vec<(String, String)>,
    /// The number.
    pub number: f64,
}

impl Value {
    /// The value of a label.
    pub fn label(&self, name: &str) -> &str {
        let label = self.labels.iter().find(|(label, _)| label == name);
        label.map_or("", |(_, value)| value)
    }
}

impl Metrics {
    /// Parses metrics in the text format of Prometheus. Lines that are not valid are skipped.
    pub fn parse(text: &str) -> Self {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Self(lines.filter_map(parse_line).collect())
    }

    /// Adds a value.
    pub(super) fn push(&mut self, name: &str, label: Option<(&str, &str)>, number: f64) {
        let labels = label
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        self.0.push(Value {
            name: name.to_owned(),
            labels: labels.collect(),
            number,
        });
    }

    /// The number of a metric without labels, or of its first value.
    pub fn number(&self, name: &str) -> Option<f64> {
        self.all(name).next().map(|value| value.number)
    }

    /// The number; 0 if it is not there.
    pub fn number_or_0(&self, name: &str) -> f64 {
        self.number(name).unwrap_or_default()
    }

    /// The label of a metric that has one value.
    pub fn label(&self, name: &str, label: &str) -> String {
        let value = self.all(name).next();
        value.map_or_default(|value| value.label(label).to_owned())
    }

    /// All values of a metric.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |value| value.name == name)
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
