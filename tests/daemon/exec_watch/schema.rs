//! One schema for hook files and cloud-configs.

use oxetcd_base::util::user_file;
use oxetcd_base::yaml::report::Report;
use oxetcd_cloudinit::{Context, prepare};
use oxetcd_hookfile::schema::file::parse;

const TWO_TEMPLATES: &str = "key: /a
templates:
- dest: /x
  inline: 'mode: 1'
  mode: '0644'
- dest: /y
  inline: y
";

#[test]
fn an_error_has_its_line_in_a_file_and_in_a_cloud_config() {
    for (end, line) in [
        ("  mode: '0999'", 8),
        ("  mode: 420", 8),
        ("- inline: z\n  dest: /x", 9),
        ("- inline: z", 8),
        ("wait:\n  min: 1\n  max: soon", 10),
        ("environment:\n  A: a\n  B-C: b", 10),
        ("retry: 1", 8),
        ("on-failure: never", 8),
        ("rollout:\n  at-once: 0", 9),
    ] {
        let text = format!("{TWO_TEMPLATES}{end}");
        let problems = parse(&text).expect_err(end);
        assert_eq!(problems[0].line, Some(line), "{end}");
        let hook = text.replace('\n', "\n    ");
        let document = format!("#cloud-config\ncoreos:\n  exec-watch:\n  - name: h\n    {hook}");
        let mut report = Report::default();
        assert!(prepare(document.as_bytes(), &Context::default(), &mut report).is_none());
        assert_eq!(
            report.to_text("f"),
            format!("f:{}: error: hook h: {}\n", line + 4, problems[0])
        );
    }
}

#[test]
fn spellings_of_one_hook_are_equal() {
    let hook = |rest: &str| parse(&format!("key: /a\n{rest}")).expect(rest);
    for (one, other) in [
        (
            "command: [x, +49, 0x1F, yes, 007]",
            "command: [x, '+49', '0x1F', 'yes', '007']",
        ),
        (
            "command: x\nenvironment: {V: +4930}",
            "command: x\nenvironment: {V: '+4930'}",
        ),
        (
            "command: &c x\nuser: *c\nretry: 0x10",
            "command: x\nuser: x\nretry: 16",
        ),
        (
            "command: !!str 1\njson: TRUE\ntimeout: 1e1",
            "command: '1'\njson: true\ntimeout: 10",
        ),
    ] {
        assert_eq!(hook(one), hook(other));
    }
    let saved = format!("\u{feff}{}", TWO_TEMPLATES.replace('\n', " # note\r\n"));
    let saved = user_file::decode(saved).expect("text");
    assert_eq!(parse(&saved), parse(TWO_TEMPLATES));
    // Brackets in text are no nesting.
    let brackets = " {".repeat(500);
    hook(&format!(
        "command: |\n {brackets}\n#{brackets}\nuser: '{brackets}'"
    ));
}
