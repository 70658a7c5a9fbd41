use std::time::Duration;

use crate::loaded_units::list_named_units;
use crate::schema::file::parse;

/// The problems of a text, one line each.
fn problems(text: &str) -> Vec<String> {
    let problems = parse(text).expect_err("it is invalid");
    problems
        .into_iter()
        .map(|problem| format!("{}: {problem}", problem.line.unwrap_or(0)))
        .collect()
}

#[test]
fn every_key_is_read() {
    let hook = parse(
        "key: services/\nrecursive: true\ncommand: [reload, 1, 'a b']\nuser: www-data\n\
         environment:\n  SITE: one\n  PORT: 80\ntimeout: 2.5\ndebounce: 500\ninitial: true\njson: true\n\
         retry: 3\non-failure: stop\nconcurrency: 4\n",
    )
    .expect("a hook");
    assert_eq!(hook.key, "/services");
    assert!(hook.recursive && hook.initial && hook.json && hook.stops);
    assert_eq!(hook.words, ["reload", "1", "a b"]);
    assert_eq!(hook.user.as_deref(), Some("www-data"));
    let environment =
        [("SITE", "one"), ("PORT", "80")].map(|(name, value)| (name.into(), value.into()));
    assert_eq!(hook.environment, environment);
    assert_eq!(hook.timeout, Some(Duration::from_millis(2500)));
    assert_eq!(hook.debounce, Duration::from_millis(500));
    assert_eq!((hook.retries, hook.concurrency), (3, 4));
}

#[test]
fn only_two_keys_are_required() {
    let hook = parse("key: /a\ncommand: systemctl reload x; echo done\n").expect("a hook");
    assert_eq!(
        hook.words,
        ["/bin/sh", "-c", "systemctl reload x; echo done"]
    );
    assert!(!hook.recursive && !hook.initial && !hook.json && !hook.stops);
    assert_eq!(
        (hook.timeout, hook.debounce, hook.retries, hook.concurrency),
        (None, Duration::ZERO, 5, 1)
    );
}

#[test]
fn a_hook_by_state_is_read() {
    let hook = parse(
        "key: /a\ntemplates:\n- {inline: x, dest: /x}\nwait: {min: 500ms, max: 2}\nuser: www-data\n",
    )
    .expect("a hook");
    assert!(hook.is_by_state() && hook.recursive && hook.words.is_empty());
    let wait = hook.wait.map(|wait| (wait.min, wait.max)).expect("a wait");
    assert_eq!(wait, (Duration::from_millis(500), Duration::from_secs(2)));
    let wait = |text: &str| {
        let hook = parse(&format!("key: /a\ncommand: x\nonce: true\nwait: {text}\n"));
        let wait = hook.ok()?.wait?;
        Some((wait.min.as_secs(), wait.max.as_secs()))
    };
    assert_eq!(wait("{min: 5}"), Some((5, 50)));
    assert_eq!(wait("{max: 5}"), Some((1, 5)));
    assert_eq!(wait("{min: 0, max: 0}"), Some((0, 0)));
    for bad in [
        "{min: 5, max: 2}",
        "{}",
        "5",
        "{min: soon}",
        "{low: 1}",
        "{min: -1}",
    ] {
        assert_eq!(wait(bad), None, "{bad}");
    }
}

#[test]
fn keys_of_the_other_kind_are_refused() {
    assert_eq!(
        problems("key: /a\ncommand: x\nonce: true\ndebounce: 5\njson: true\n"),
        [
            "4: `debounce` does not apply to a hook with `reload`, `restart`, `templates` or `once`; it has `wait`",
            "5: `json` does not apply to a hook with `reload`, `restart`, `templates` or `once`; it has `wait`",
        ]
    );
    assert_eq!(
        problems("key: /a\ncommand: x\nwait: {min: 1}\n"),
        ["3: `wait` needs `templates` or `once: true`"]
    );
    assert_eq!(
        problems("key: /a\ntemplates:\n  - inline: x\n    dest: etc/x\n    mode: 420\n"),
        [
            "4: `templates.dest`: expected an absolute path such as /etc/nginx/nginx.conf, without `..` and without a \
             template, found the string \"etc/x\""
        ]
    );
}

#[test]
fn a_rollback_needs_files() {
    let files = "key: /a\ntemplates: [{inline: x, dest: /x}]\non-failure: rollback\n";
    let hook = parse(&format!("{files}verify: [ping, 1]\n")).expect("a hook");
    assert!(hook.rolls_back() && !hook.stops);
    assert_eq!(hook.verify.expect("words"), ["ping", "1"]);
    assert!(parse(files).expect("the default").rolls_back());
    for (text, said) in [
        ("key: /a\ncommand: x\non-failure: rollback\n", "no files"),
        (
            "key: /a\ncommand: x\non-failure: rollback\nonce: true\n",
            "no files",
        ),
        ("key: /a\ncommand: x\nverify: y\n", "needs `templates`"),
        (
            "key: /a\ncommand: x\nverify: true\nonce: true\n",
            "a shell command line",
        ),
    ] {
        let [problem] = &problems(text)[..] else {
            panic!("{:?}", problems(text));
        };
        assert!(
            problem.starts_with("3: ") && problem.contains(said),
            "{problem}"
        );
    }
}

#[test]
fn a_hold_needs_verify() {
    let text = |rest: &str| format!("key: /a\ncommand: x\nonce: true\nhealthy-for: {rest}\n");
    for (rest, seconds) in [("0", 0), ("2m\nverify: x", 120)] {
        let hold = crate::schema::file::parse(&text(rest))
            .expect("valid")
            .healthy_for;
        assert_eq!(hold.map(|hold| hold.as_secs()), Some(seconds));
    }
    for bad in ["5", "-1\nverify: x", "long\nverify: x"] {
        assert!(
            problems(&text(bad))[0].starts_with("4: `healthy-for`"),
            "{bad}"
        );
    }
}

#[test]
fn a_rollout_has_a_number_of_hosts() {
    let text = |value: &str| format!("key: /a\ncommand: x\nonce: true\nrollout: {value}\n");
    assert_eq!(
        parse(&text("{at-once: 2}")).expect("a hook").at_once(),
        Some(2)
    );
    for bad in [
        "1",
        "true",
        "{}",
        "{at-once: 0}",
        "{at-once: 25%}",
        "{at-once: 1.5}",
        "{at_once: 1}",
        "{at-once: 1, pause: 1}",
    ] {
        assert!(problems(&text(bad))[0].starts_with("4: `rollout"), "{bad}");
    }
    assert_eq!(
        problems("key: /a\ncommand: x\nrollout: {at-once: 1}\n"),
        ["3: `rollout` needs `templates` or `once: true`"]
    );
}

#[test]
fn each_problem_has_its_line_and_what_is_expected() {
    assert_eq!(
        problems(
            "key: /a\nrecursive: sometimes\ncomand: x\ntimeout: -1\n\nenvironment:\n  A: x\n  B: [1]\n"
        ),
        [
            "0: required key `command` is missing; set it, or name a unit in `reload` or `restart`",
            "2: `recursive`: expected true or false, found the string \"sometimes\"",
            "3: unknown key `comand`; did you mean `command`?",
            "4: `timeout`: expected a number of seconds or a duration such as 5m, above 0 and at most 24h, found -1",
            "8: `environment.B`: expected a string (put it in quotes), found a list",
        ]
    );
    assert_eq!(
        problems("command: []\nkey: 7\nfrequency: 1\n"),
        [
            "1: `command`: expected a shell command line, or a list of a command and its arguments, found a list",
            "2: `key`: expected a key such as /services, found 7",
            "3: unknown key `frequency`; expected one of after, api, canary-healthy-for, check, command, concurrency, debounce, drift, environment, files, follower, healthy-for, initial, \
             json, key, min-healthy, on-failure, once, prepare, prune, recursive, reload, restart, retire-command, retry, rollout, services, \
             show-output, strict, templates, timeout, user, vars, verify, \
             verify-timeout, wait, withdraw",
        ]
    );
}

#[test]
fn values_have_limits() {
    for line in [
        "concurrency: 0",
        "concurrency: 70000",
        "retry: -1",
        "debounce: soon",
        "debounce: .nan",
        "timeout: 0",
        "timeout: 1e300",
        "on-failure: explode",
        "user: ''",
        "environment: [A]",
        "environment: {'A B': x}",
        "environment: {ETCD_WATCH_KEY: x}",
        "environment: {A: 1.0}",
        "json: 1",
    ] {
        let said = problems(&format!("key: /a\ncommand: x\n{line}\n"));
        assert_eq!(said.len(), 1, "{line}: {said:?}");
        assert!(
            said[0].starts_with("3: ") && said[0].contains("expected"),
            "{said:?}"
        );
    }
}

#[test]
fn other_content_than_a_mapping_is_refused() {
    assert_eq!(problems(""), ["0: the file is empty"]);
    assert_eq!(
        problems("- key: /a\n"),
        ["1: expected keys and values, as in `key: /services`"]
    );
    let said = problems("key: /a\ncommand: [x\n");
    assert!(said[0].contains("not valid YAML"), "{said:?}");
    let said = problems("key: /a\nkey: /b\ncommand: x\n");
    assert!(said[0].contains("duplicate"), "{said:?}");
}

proptest::proptest! {
    /// No text makes the parser panic.
    #[test]
    fn any_text_is_parsed_or_refused(text in ".{0,200}") {
        let _ = parse(&text);
    }
}

const STATE_HOOK: &str = "key: /a\nonce: true\ncommand: [x]\n";

#[test]
fn the_text_of_a_digest_is_that_of_0_3_0_unless_a_later_key_is_used() {
    let released = "Hook { api: V2, key: \"/a\", more_keys: [], recursive: true, words: [\"x\"], user: None, environment: [], \
        timeout: None, debounce: 0ns, initial: false, json: false, retries: 0, stops: false, rolls_back: false, verify: None, \
        healthy_for: None, at_once: None, concurrency: 1, templates: [], once: true, wait: Wait { min: 1s, max: 10s }, warnings: [] }";
    let describe = |line: &str| {
        let hook = parse(&format!("{STATE_HOOK}{line}")).expect("a hook");
        hook.to_identity()
    };

    assert_eq!(describe(""), released);
    assert_ne!(describe("services: []"), released);
    assert_eq!(
        describe("services: [a, b]"),
        describe("services: [b, a, b]")
    );
}

#[test]
fn an_invalid_setting_of_a_turn_names_what_is_expected() {
    for (line, expected) in [
        ("services: web", "such as [web]"),
        ("services:", "[] for none"),
        ("services: [/services/web]", "no key or pattern"),
        ("services: [web api]", "the name of a unit"),
        ("verify-timeout: 0", "above 0"),
        ("show-output: false", "root, readers or none"),
    ] {
        let found = problems(&format!("{STATE_HOOK}{line}"));
        assert!(found[0].contains(expected), "{found:?}");
    }
}

#[test]
fn a_setting_without_an_effect_gets_a_warning() {
    for (line, without_rollout, with_rollout) in [
        ("services: [web]", 0, 0),
        ("withdraw: false", 1, 1),
        ("verify-timeout: 5", 1, 0),
        ("follower: false", 0, 1),
        ("show-output: none", 0, 0),
    ] {
        let turn = parse(&format!("{STATE_HOOK}{line}")).expect("a hook").turn;
        assert_eq!(
            turn.list_warnings(false, false).len(),
            without_rollout,
            "{line}"
        );
        assert_eq!(turn.list_warnings(true, true).len(), with_rollout, "{line}");
    }
}

#[test]
fn a_syntax_error_names_an_invisible_cause() {
    assert!(problems("vars:\n\t- /a/v\n")[0].contains("line 2: the indentation has a tab"));
    let indented = problems("key: /a\nwait:\n\u{a0}\u{a0}min: 1\n").join("\n");
    assert!(indented.contains("the indentation has a no-break space"));
    assert!(problems("key: /a\ncommand: a\rb\n")[0].contains("line 2: a carriage return"));
    assert!(problems("key:\u{a0}/a\nvars: /a/v\n")[0].contains("line 1: a no-break space"));
}

const TEMPLATE_HOOK: &str = "key: [/a, /b]\ntemplates: [{dest: /f, inline: x}]\n";

#[test]
fn the_digest_text_of_a_template_is_that_of_0_3_0_unless_a_later_key_is_used() {
    let describe = |text: &str| parse(text).expect("a hook").to_identity();
    let released = "templates: [Template { text: Inline(\"x\"), dest: \"/f\", mode: None, owner: None, check: None, \
        check_dir: None, creates_dirs: false }], once: false, wait: Wait { min: 1s, max: 10s }, warnings: [] }";

    // A newer warning must not change the text either.
    assert!(describe(&format!("{TEMPLATE_HOOK}command: cat {{{{path}}}}")).ends_with(released));

    for line in ["vars: /a/v", "strict: true", "check: [x]", "drift: report"] {
        assert!(
            !describe(&format!("{TEMPLATE_HOOK}{line}")).ends_with(released),
            "{line}"
        );
    }
    assert!(!describe(&TEMPLATE_HOOK.replace("x}", "x, syntax: ansible}")).ends_with(released));
}

#[test]
fn vars_keep_their_order() {
    let text = format!("{TEMPLATE_HOOK}vars: [b/all.yml, '/a/${{host}}.yml']");
    let files = parse(&text).expect("a hook").files;

    let keys: Vec<_> = files.vars.iter().map(|key| key.as_str()).collect();
    assert_eq!(keys, ["/b/all.yml", "/a/${host}.yml"]);
}

#[test]
fn only_a_converted_resource_is_not_strict_by_default() {
    let converted = TEMPLATE_HOOK.replace("x}", "'{% set confd = confd_resource(keys=[]) %}'}");
    for (hook, line, expected) in [
        (TEMPLATE_HOOK, "", true),
        (TEMPLATE_HOOK, "strict: false", false),
        (converted.as_str(), "", false),
        (converted.as_str(), "strict: true", true),
    ] {
        let text = format!("{hook}{line}");
        assert_eq!(parse(&text).expect(&text).is_strict(), expected, "{text}");
    }
}

#[test]
fn an_invalid_setting_of_the_files_names_what_is_expected() {
    for (line, expected) in [
        ("vars: [/ab/v]", "a key that the hook watches"),
        ("vars: [/a/_v]", "begins with _"),
        ("vars: [/a/../c]", "without //"),
        ("vars: [/a/$host]", "other than ${host}"),
        ("vars: ['/a/{{ host }}']", "other than ${host}"),
        ("vars: [/a/*.yml]", "without a pattern"),
        ("vars: [/a/v, a/v]", "only once"),
        ("vars: {port: 80}", "a YAML or JSON document"),
        ("vars: []", "from 1 to 64"),
        ("strict: maybe", "true or false"),
        ("check: []", "a shell command line"),
        ("drift: ignore", "restore or report"),
    ] {
        let found = problems(&format!("{TEMPLATE_HOOK}{line}")).concat();
        assert!(
            found.starts_with("3: ") && found.contains(expected),
            "{line}: {found}"
        );
    }

    assert_eq!(
        problems("key: /a\ncommand: x\ncheck: [x]"),
        ["3: `check` needs `reload`, `restart`, `files` or `once: true`"]
    );
}

#[test]
fn a_number_in_quotes_is_that_number() {
    for settings in [
        "command: x\ntimeout: <30>\ndebounce: <1.5>\nretry: <2>\nconcurrency: <3>",
        "reload: a\nverify: x\nverify-timeout: <5>\nhealthy-for: <0>\nwait: {min: <1>, max: <2>}",
        "reload: a\nrollout: {at-once: <2>}\nmin-healthy: <2>",
    ] {
        let [quoted, plain] = ["\"", ""].map(|quote| {
            let text = format!("key: /a\n{}", settings.replace(['<', '>'], quote));
            parse(&text).expect(&text)
        });
        assert_eq!(quoted, plain);
    }
}

#[test]
fn a_hook_that_names_units_is_a_state_hook() {
    for setting in ["reload", "restart"] {
        let hook = parse(&format!("key: [/a, /b]\n{setting}: [b, a@1.socket]")).expect(setting);
        assert!(hook.is_by_state() && hook.recursive);
        assert_eq!(list_named_units(&hook), ["b.service", "a@1.socket"]);
        assert_eq!(
            hook.turn.unit_action.expect(setting).reloads,
            setting == "reload"
        );
    }

    for (settings, expected) in [
        (
            "reload: a\nrestart: b",
            "3: `restart`: expected only one of",
        ),
        (
            "restart: a\ncommand: b",
            "3: `command`: expected only one of",
        ),
        ("restart: a\nretry: 1", "3: `retry` does not apply"),
        ("restart: yes", "the name of one systemd unit"),
        ("restart: --all", "the name of one systemd unit"),
        ("restart: a b", "the name of one systemd unit"),
        ("restart: a@", "the name of one systemd unit"),
        ("restart:", "found nothing"),
        ("restart: []", "from 1 to 64 units"),
        ("restart: [a, a.service]", "each unit only once"),
        ("restart: etcd-hooks", "the one that runs the hook"),
        ("reload: [systemctl, reload, a]", "without a command"),
    ] {
        let found = problems(&format!("key: /a\n{settings}"));
        assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
    }
}
