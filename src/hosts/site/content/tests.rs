//! The verdicts about single lines agree with `systemd-analyze verify` of version 252.

use super::{HostFile, ListedUnit, check};
use crate::Check;
use crate::checks::Severity;

const UNIT: &str = "/etc/systemd/system/a.service";
const HEAD: &str = "[Install]\n[Service]\nExecStart=/opt/run\n";

fn list_errors(files: &[(&str, &str)]) -> Vec<String> {
    let files = Vec::from_iter(files.iter().map(|(dest, text)| HostFile {
        dest,
        text,
        is_executable: *dest == "/opt/run",
        is_utf8: true,
    }));
    let main = ListedUnit {
        name: "a.service",
        must_reload: false,
        has_probe: true,
    };

    let errors = check(&files, &[main], |problem| {
        problem.check.severity() == Severity::Error
    })
    .into_iter()
    .filter(|problem| problem.check.severity() == Severity::Error);
    errors
        .map(|error| format!("{}:{}", error.file.dest, error.line))
        .collect()
}

#[test]
fn a_line_that_systemd_ignores_or_refuses_is_an_error() {
    for lines in [
        "[service]",
        "User: a",
        "--port=1",
        "Restrat=always",
        "restart=always",
        "StartLimitIntervalSec=0",
        "Restart=yes",
        "Restart=always # why",
        "RestartSec=5 secs",
        "MemoryMax=512MB",
        "LimitNOFILE=unlimited",
        "User=a:b",
        "WorkingDirectory=srv",
        "EnvironmentFile=a.env",
        "Environment=A=b c",
        "StandardOutput=/var/log/a",
        "ExecStart=/bin/true",
        "ExecStop=./stop",
        "ExecStop=/bin/echo \"a",
        "[Unit]\nAfter=network",
        "[Unit]\nAfter=a.target, b.service",
    ] {
        let text = format!("{HEAD}{lines}\n");
        assert_eq!(
            list_errors(&[(UNIT, &text)]),
            [format!("{UNIT}:{}", text.lines().count())],
            "{lines}"
        );
    }
}

#[test]
fn unusual_lines_are_accepted() {
    for lines in [
        "ExecStop=-/bin/echo \\\r\n# a comment\r\n  'a && b' \\; \"|\" 'a\\'b'",
        "ExecStart=\nExecStart=true",
        "Type=oneshot\nRemainAfterExit=True\nExecStart=%h/run",
        " Environment = \"A=b c\" D='e f'",
        "Environment=A=<secret a>",
        "RestartSec=1min 30.5s\nMemoryMax=50%\nLimitNOFILE=1024:infinity",
        "X-Owner=me\n[X-Notes]\nany text",
        "SettingOfTheFuture=1",
        "[Unit]\nDescription=Bob's #1\nAfter=%i -.mount",
    ] {
        let errors = list_errors(&[(UNIT, &format!("\u{feff}{HEAD}{lines}"))]);
        assert!(errors.is_empty(), "{lines}: {errors:?}");
    }
}

#[test]
fn only_a_directive_that_no_systemd_has_is_unknown() {
    for (lines, expected) in [
        ("ExecReloadPost=/bin/true", None),
        ("StateDirectoryQuota=1G\nRestartRandomizedDelaySec=5s", None),
        ("[Unit]\nConditionVersion=systemd >= 258", None),
        ("CPUShares=512", None),
        ("SettingOfTheFuture=1", Some(Check::UnknownDirective)),
    ] {
        let text = format!("{HEAD}{lines}\n");
        let files = [HostFile {
            dest: UNIT,
            text: &text,
            is_executable: false,
            is_utf8: true,
        }];
        let problems = check(&files, &[], |_| true);
        let checks = Vec::from_iter(problems.iter().map(|problem| problem.check));
        assert_eq!(checks, Vec::from_iter(expected), "{lines}");
    }
}

#[test]
fn the_files_that_a_unit_uses_are_checked() {
    let unit = format!("{HEAD}EnvironmentFile=-/etc/a\nExecStop=/opt/stop");
    for (dest, text, line) in [
        ("/opt/run", "echo\n", 1),
        ("/opt/run", "#!/bin/sh\r\n", 1),
        ("/opt/stop", "#!/bin/sh\n", 1),
        ("/etc/a", "A='b: c'\nexport B=1\n", 2),
        (
            "/etc/systemd/system/a.service.d/b.conf",
            "[Service]\nExecStart=b",
            2,
        ),
        ("/etc/systemd/system/b.service.d/b.conf", "User=b", 1),
    ] {
        assert_eq!(
            list_errors(&[(UNIT, &unit), (dest, text)]),
            [format!("{dest}:{line}")]
        );
    }
}

#[test]
fn a_problem_has_the_line_of_its_template() {
    let file = HostFile {
        dest: UNIT,
        text: "[Service]\nUser=a:b\n",
        is_executable: false,
        is_utf8: true,
    };
    let source = "{# A comment. #}\n{% if a %}\n[Service]\nUser={{ user }}\n{% endif %}\n";

    let trace = |line| {
        file.report(Check::UnitSyntax, line, "")
            .find_source_line(source)
    };
    assert_eq!(trace(1), 3);
    assert_eq!(trace(2), 4);
}
