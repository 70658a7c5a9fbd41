//! Reads the health check of an announcer whose unit has it only as a command line, as in release 0.6.0.

use oxetcd_hookfile::schema::probe::{HeaderSource, Probe, StatusRule};

/// Returns the check for which a site generates exactly this command line. Any other line needs a shell.
pub(crate) fn parse_probe(line: &str) -> Option<Probe> {
    let mut words = split_words(line.strip_prefix("etcdctl site probe ")?).into_iter();
    let mut probe = Probe::default();

    while let Some(flag) = words.next() {
        match flag.as_str() {
            "--unit" => probe.units.push(words.next()?),
            "--port" => probe.port = words.next()?.parse().ok(),
            "--path" if probe.port.is_some() => probe.path = words.next(),
            "--command" => probe.command = words.next(),
            "--require-success" => probe.rule = StatusRule::FinalSuccess,
            "--port-timeout" => probe.timeout_seconds = words.next()?.parse().ok(),
            "--header" | "--header-file" => {
                let header = words.next()?;
                let (name, value) = header.split_once(':')?;
                let to_source = if flag == "--header" {
                    HeaderSource::Text
                } else {
                    HeaderSource::File
                };
                probe
                    .headers
                    .insert(name.to_owned(), to_source(value.to_owned()));
            }
            _ => return None,
        }
    }
    (probe.to_command_line() == line).then_some(probe)
}

fn split_words(line: &str) -> Vec<String> {
    let (mut words, mut word) = (Vec::new(), String::new());
    let mut is_quoted = false;

    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\'' => is_quoted = !is_quoted,
            '\\' if !is_quoted => word.extend(letters.next()),
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_line_is_read() {
        let line =
            r"etcdctl site probe --unit 'a\x2db.mount' --port 80 --command 'test '\''a b'\'' = $c'";
        let expected = Probe {
            units: vec![r"a\x2db.mount".to_owned()],
            port: Some(80),
            command: Some("test 'a b' = $c".to_owned()),
            ..Probe::default()
        };
        assert_eq!(parse_probe(line), Some(expected));
    }

    #[test]
    fn any_other_line_is_left_to_the_shell() {
        for rest in [
            "--unit $UNIT",
            "--unit a && b",
            "--unit a;b",
            "--unit 'a",
            "--port x",
            "--path /",
        ] {
            assert_eq!(
                parse_probe(&format!("etcdctl site probe {rest}")),
                None,
                "{rest}"
            );
        }
    }
}
