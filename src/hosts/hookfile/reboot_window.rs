//! The time window in which a host may reboot. The syntax is that of locksmith (CoreOS's reboot
//! manager), extended with lists and ranges of days. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::civil::Time;
use jiff::{ToSpan, ZonedDateTime};

use oxetcd_base::util::{duration, environment_file, user_file};

/// The environment variables that define the reboot window. Their names come from locksmith,
/// CoreOS's reboot manager. The cloud-config section `coreos.locksmith` sets them.
pub const START_VARIABLE: &str = "REBOOT_WINDOW_START";
pub const LENGTH_VARIABLE: &str = "REBOOT_WINDOW_LENGTH";

/// The optional prefix of locksmith's environment variables, as in
/// `LOCKSMITHD_REBOOT_WINDOW_START`.
pub const LOCKSMITH_PREFIX: &str = "LOCKSMITHD_";

const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// The weekdays on which a reboot window opens, as flags in the order of [`DAYS`].
type Days = [bool; 7];

/// A recurring period in which reboots are allowed. It starts at a local wall-clock time, and lasts for a fixed duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebootWindow {
    days: Days,
    time: Time,
    length: Duration,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidWindow {
    #[error(
        "the start of the reboot window is {0:?}, expected a time such as 04:00 or Thu 04:00, or with several days, Mon-Fri 04:00 or Sat,Sun 04:00"
    )]
    Start(String),
    #[error(
        "the length of the reboot window is {0:?}, expected a duration above 0 with a unit, such as 1h30m"
    )]
    Length(String),
    #[error("the reboot window needs both a start and a length")]
    Incomplete,
}

type WindowVariables = BTreeMap<String, String>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {0} is {1:?}, expected REBOOT_WINDOW_START=TIME or REBOOT_WINDOW_LENGTH=DURATION")]
pub struct InvalidWindowLine(usize, String);

impl RebootWindow {
    /// Parses a reboot window. Returns `None` if both `start` and `length` are empty.
    pub fn parse(start: &str, length: &str) -> Result<Option<Self>, InvalidWindow> {
        match (start.trim(), length.trim()) {
            ("", "") => Ok(None),
            ("", _) | (_, "") => Err(InvalidWindow::Incomplete),
            (start, length) => {
                let (days, time) =
                    parse_start(start).ok_or_else(|| InvalidWindow::Start(start.to_owned()))?;
                let valid = duration::parse(length)
                    .ok()
                    .filter(|length| !length.is_zero());
                let length = valid.ok_or_else(|| InvalidWindow::Length(length.to_owned()))?;
                Ok(Some(Self { days, time, length }))
            }
        }
    }

    /// Returns the time at which the window next opens, or `None` while it is open.
    ///
    /// If daylight saving time skips from 02:00 to 03:00, a window that starts at 02:30 opens at
    /// 03:30. If 02:30 occurs twice, the window opens at the first occurrence.
    pub fn find_opening(&self, now: &ZonedDateTime) -> Option<ZonedDateTime> {
        let dates = now.date().saturating_sub(8.days()).series(1.day());
        let is_open =
            |start: &ZonedDateTime| now.duration_since(start).unsigned_abs() <= self.length;

        dates
            .filter(|date| {
                let weekday = date.weekday().to_sunday_zero_offset();
                self.days[usize::from(weekday.unsigned_abs())]
            })
            .filter_map(|date| {
                now.time_zone()
                    .to_zoned_datetime(date.to_datetime(self.time))
                    .ok()
            })
            .find(|start| start > now || is_open(start))
            .filter(|start| start > now)
    }
}

/// Parses the variables in the file that configures the reboot window.
///
/// Unlike systemd, rejects invalid lines. Ignoring a line with a typo would let the host reboot at
/// any time.
pub fn parse_file(text: &str) -> Result<WindowVariables, InvalidWindowLine> {
    let mut variables = BTreeMap::new();
    for (at, line) in text.replace("\r\n", "\n").split(['\n', '\r']).enumerate() {
        let line = user_file::strip_comment(line).trim();
        if line.is_empty() || line.starts_with(';') {
            continue;
        }

        let bare = line
            .trim_start_matches("export ")
            .trim_start_matches(LOCKSMITH_PREFIX);
        let (name, value) = environment_file::assignments(bare)
            .find(|(name, _)| [START_VARIABLE, LENGTH_VARIABLE].contains(name))
            .ok_or_else(|| InvalidWindowLine(at + 1, user_file::excerpt(line)))?;
        variables.insert(name.to_owned(), value);
    }
    Ok(variables)
}

fn parse_start(text: &str) -> Option<(Days, Time)> {
    let (days, time) = match text.rsplit_once(char::is_whitespace) {
        Some((days, time)) => (parse_days(days)?, time),
        None => ([true; 7], text),
    };

    // Reject text after the minutes, other than `:00`. Ignoring it, as locksmith does, would turn
    // `4:00pm` into 4 in the morning.
    let (hour, minute) = time.split_once(':')?;
    let minute = minute.trim_suffix(":00");
    let time = Time::new(hour.parse().ok()?, minute.parse().ok()?, 0, 0).ok()?;
    Some((days, time))
}

/// Parses a list of days and ranges, such as `Mon-Wed,Sat`. A range may also have systemd's form
/// `Mon..Wed`, and may wrap around, as in `Fri-Mon`.
fn parse_days(text: &str) -> Option<Days> {
    let to_number = |name: &str| {
        DAYS.iter()
            .position(|day| day.eq_ignore_ascii_case(name.trim()))
    };

    let mut days = Days::default();
    for item in text.split(',') {
        let range = item.split_once("..").or_else(|| item.split_once('-'));
        let (first, last) = range.unwrap_or((item, item));
        let mut day = to_number(first)?;
        let last = to_number(last)?;

        days[day] = true;
        while day != last {
            day = (day + 1) % DAYS.len();
            days[day] = true;
        }
    }
    Some(days)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::TimeZone;

    use super::*;

    #[test]
    fn a_window_follows_the_local_clock() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        let at = |text: &str| format!("2026-{text}").parse::<Timestamp>().expect("a time");
        for (start, length, now, opening) in [
            // 1 January is a Thursday.
            ("Thu 04:00", "1h", "01-01T03:59+01", Some("01-01T04:00+01")),
            ("Thu 04:00", "1h", "01-01T04:00+01", None),
            ("THU  4:0", "1h", "01-01T05:00+01", None),
            ("Thu 04:00", "1h", "01-01T05:01+01", Some("01-08T04:00+01")),
            // Several days.
            (
                "Mon-Fri 2:00",
                "1h",
                "01-01T03:01+01",
                Some("01-02T02:00+01"),
            ),
            (
                "Mon..Fri 2:00",
                "1h",
                "01-03T02:30+01",
                Some("01-05T02:00+01"),
            ),
            ("Mon-Fri 23:00", "2h", "01-03T00:30+01", None),
            ("Sat-Mon 2:00", "1h", "01-04T02:30+01", None),
            (
                "Sat-Mon 2:00",
                "1h",
                "01-05T03:30+01",
                Some("01-10T02:00+01"),
            ),
            (
                "tue, Thu-Fri 2:00",
                "1h",
                "01-02T04:00+01",
                Some("01-06T02:00+01"),
            ),
            // Midnight, and both ends of a week.
            ("23:30:00", "1h", "01-01T00:29+01", None),
            ("23:30", "1h", "01-01T00:31+01", Some("01-01T23:30+01")),
            ("Sat 23:00", "26h", "01-05T00:59+01", None),
            ("Sat 23:00", "26h", "01-05T01:01+01", Some("01-10T23:00+01")),
            ("Sun 23:00", "1w", "01-04T22:59+01", None),
            // The clocks skip 02:30 on 29 March, and repeat it on 25 October.
            ("Sun 02:30", "10m", "03-29T03:00+02", Some("03-29T03:30+02")),
            ("01:30", "1h", "03-29T03:29+02", None),
            ("Thu 04:00", "1h", "03-27T04:00+01", Some("04-02T04:00+02")),
            ("02:30", "10m", "10-25T02:35+02", None),
            ("02:30", "10m", "10-25T02:35+01", Some("10-26T02:30+01")),
        ] {
            let window = RebootWindow::parse(start, length)
                .expect("valid")
                .expect("a window");
            let found = window.find_opening(&at(now).to_zoned_datetime(zone.clone()));
            assert_eq!(
                found.map(|time| time.timestamp()),
                opening.map(at),
                "{start} at {now}"
            );
        }
    }

    #[test]
    fn a_line_has_the_same_number_with_any_line_ending() {
        for ending in ["\n", "\r\n", "\r"] {
            let error = parse_file(&["# a", "# b", "slip"].join(ending));
            assert_eq!(error, Err(InvalidWindowLine(3, "slip".into())));
        }
    }

    #[test]
    fn a_doubtful_window_is_refused() {
        let parse = RebootWindow::parse;
        for start in [
            "04:60",
            "24:00",
            "-1:00",
            "4",
            "Thu",
            "Today 4:00",
            "Mon- 4:00",
            "Mon,,Fri 4:00",
            "Mon Fri 4:00",
            "Mon-Wed-Fri 4:00",
            "4:00pm",
            "Thu 4:00 # UTC",
        ] {
            assert_eq!(parse(start, "1h"), Err(InvalidWindow::Start(start.into())));
        }
        for length in ["1", "0s", "-1h", "long", "1h # short"] {
            assert_eq!(
                parse("4:00", length),
                Err(InvalidWindow::Length(length.into()))
            );
        }
        assert_eq!(parse("4:00", ""), Err(InvalidWindow::Incomplete));
        assert_eq!(parse("", "1h"), Err(InvalidWindow::Incomplete));
        assert_eq!(parse("", " "), Ok(None));
    }
}
