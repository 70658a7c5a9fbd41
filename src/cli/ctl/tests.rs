//! The command line as a whole, without a server.

use std::time::Duration;

use oxetcd_testing::process::run_isolated;

use super::*;

fn fail(words: &str) -> Exit {
    let words = words.split(' ').map(OsString::from);
    execute(Mode::Own, &Vec::from_iter(words)).expect_err("the arguments are invalid")
}

#[test]
fn every_command_has_a_description_and_an_example() {
    let mut inner: Vec<Command> = command(Mode::Own).get_subcommands().cloned().collect();
    while let Some(command) = inner.pop() {
        let name = command.get_name().to_owned();
        if name == "help" {
            continue;
        }
        let example = command.get_after_help().map(ToString::to_string);
        let example = example.unwrap_or_default();
        assert!(
            (example.starts_with("Example: ") || example.starts_with("Examples:\n"))
                && example.contains("etcdctl"),
            "{name} has no example"
        );
        let about = command.get_about().map(ToString::to_string);
        assert!(about.is_some_and(|about| about.ends_with('.')), "{name}");
        for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
            let help = flag.get_help().map(ToString::to_string);
            let is_sentence = help.is_some_and(|help| help.ends_with('.'));
            assert!(
                is_sentence || flag.get_id() == "help",
                "{name}: {}",
                flag.get_id()
            );
        }
        inner.extend(command.get_subcommands().cloned());
    }
}

#[test]
fn the_help_lists_each_visible_command_under_its_heading() {
    let help = command(Mode::Own).render_help().to_string();
    assert!(
        help.contains(&format!("oxetcd {}", oxetcd_system::config::VERSION)),
        "{help}"
    );
    for (heading, verbs) in groups(Mode::Own) {
        let title = format!("{heading}:\n");
        let list = help
            .split("\n\n")
            .find_map(|text| text.strip_prefix(&title));
        let rows = list
            .unwrap_or_else(|| panic!("no {heading} in {help}"))
            .lines();
        let names = rows.filter_map(|row| row.strip_prefix("  ")?.split(' ').next());
        let shown = verbs.iter().filter(|verb| !verb.is_hide_set());
        assert_eq!(
            Vec::from_iter(names.filter(|name| !name.is_empty())),
            Vec::from_iter(shown.map(Command::get_name))
        );
    }
    assert!(!help.contains("\n  man "), "{help}");
}

#[test]
fn the_first_screen_leads_with_keys_and_hooks() {
    for (mode, write) in [(Mode::Own, "set"), (Mode::Etcd, "put")] {
        let screen = manual::screens::summarize_program(mode);
        let rows = screen.lines().filter_map(|line| line.strip_prefix("  "));
        let usages = Vec::from_iter(rows.filter_map(|row| row.split("  ").next()));
        assert_eq!(
            usages[..4],
            [
                &format!("{write} KEY VALUE"),
                "get KEY",
                "history",
                "hook new NAME"
            ]
        );
        assert!(screen.contains("cloud-config"), "{screen}");

        let etcdctl = command(mode);
        for usage in usages {
            let mut names = usage
                .split(' ')
                .filter(|word| word.starts_with(char::is_lowercase));
            let found = names.try_fold(&etcdctl, |command, name| command.find_subcommand(name));
            assert!(found.is_some(), "{usage}");
        }
    }
}

#[test]
fn the_help_of_a_command_has_an_example_and_only_its_own_flags() {
    for (mode, line, own_flag) in [
        (Mode::Own, "etcdctl set --help", "--swap-with-index"),
        (Mode::Own, "etcdctl -C a help undo", "--timeout <"),
        (Mode::Own, "etcdctl role grant -h", "--range-end"),
        (Mode::Own, "etcdctl v3 get --help", "--write-out"),
        (Mode::Etcd, "etcdctl put --help", "--prev-kv"),
    ] {
        let parsed = build_screens(mode).try_get_matches_from(line.split(' '));
        let help = parsed.expect_err("the help").to_string();
        let (head, flags) = help.split_once("\nOptions:").expect(line);

        assert!(head.contains("\nExample"), "{help}");
        assert!(flags.contains(own_flag), "{help}");
        assert!(flags.contains("etcdctl --help"), "{help}");
        assert!(!help.contains("--key-file"), "{help}");
    }
}

#[test]
fn a_value_may_be_the_name_of_another_command() {
    run_isolated(|| {
        for (mode, line, command, is_etcd) in [
            (
                Mode::Own,
                "etcdctl announce --api v3 /k v",
                "announce",
                false,
            ),
            (Mode::Own, "etcdctl -u host set get set", "set", false),
            (
                Mode::Own,
                "etcdctl -u host endpoint status",
                "endpoint",
                true,
            ),
            (Mode::Etcd, "etcdctl --user get put ls put", "put", true),
        ] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let parsed = Parser::new(mode).try_parse(&words).expect(line);
            assert_eq!(
                (parsed.matches.subcommand_name(), parsed.is_etcd),
                (Some(command), is_etcd)
            );
        }
    });
}

#[test]
fn the_definitions_are_valid() {
    command(Mode::Own).debug_assert();
    command(Mode::Etcd).debug_assert();
    let mut names: Vec<String> = verbs()
        .map(|verb| (verb.command)().get_name().to_owned())
        .collect();
    assert_eq!(names, Vec::from_iter(verbs().map(|verb| verb.name)));

    let count = names.len();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), count);
    assert!(
        names
            .iter()
            .all(|name| crate::frame::aliases::find_tip(Mode::Own, name).is_none())
    );
}

#[test]
fn errors_name_the_argument() {
    run_isolated(|| {
        for (words, fault) in [
            ("etcdctl sett a b", "'set'"),
            ("etcdctl put a b", "'etcdctl set'"),
            ("etcdctl del a", "'etcdctl rm'"),
            ("etcdctl -C a -o json del a", "'etcdctl rm'"),
            ("etcdctl put a b", "export ETCDCTL_API=3"),
            ("etcdctl get a --prefix", "'etcdctl v3 get'"),
            ("etcdctl member list -w table", "'etcdctl v3 member'"),
            ("etcdctl set a b --tll 5", "'--ttl'"),
            ("etcdctl set a b --ttl=-1", "--ttl"),
            ("etcdctl set a b --ttl 1.5", "--ttl"),
            ("etcdctl rm a --with-index x", "--with-index"),
            ("etcdctl -C ftp://a get b", "--peers: \"ftp://a\""),
            ("etcdctl --cert-file c get b", "--key-file"),
            ("etcdctl --ca-file /no/such/file get b", "/no/such/file"),
            ("etcdctl -C 127.0.0.1:99999 get b", "--peers"),
            ("etcdctl --timeout 0 get a", "--timeout"),
            ("etcdctl --timeout NaN get a", "--timeout"),
            ("etcdctl config set activeSise 3", "'activeSize'"),
            ("etcdctl config set activeSize x", "0 or more"),
            ("etcdctl discovery new", "--url"),
            ("etcdctl completion tcsh", "tcsh"),
            ("etcdctl member", "list"),
            ("etcdctl import /no/such/file", "/no/such/file"),
        ] {
            let exit = fail(words);
            assert_eq!(exit.code, 1, "{words}");
            assert!(exit.message.contains(fault), "{words}: {}", exit.message);
        }
        assert!(!fail("etcdctl user del a").message.contains("etcdctl rm"));
    });
}

#[test]
fn an_error_is_json_if_the_output_is() {
    run_isolated(|| {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        assert!(wants_json(words("etcdctl get a -o json")));
        assert!(wants_json(words("etcdctl -o json sett a")));
        assert!(!wants_json(words("etcdctl -o json -o simple get a")));
        assert!(!wants_json(words(
            "etcdctl exec-watch a -- x --output=json"
        )));
        let exit = fail("etcdctl -C ftp://a get b");
        let json: serde_json::Value = serde_json::from_str(&exit.to_json()).expect("JSON");
        assert_eq!(json["exitCode"], 1);
        let message = json["message"].as_str().expect("a message");
        assert!(message.starts_with("--peers"), "{message}");
    });
}

#[test]
fn an_unknown_format_has_the_message_of_0_4() {
    run_isolated(|| {
        for (format, message) in [
            ("xml", "Unsupported output format: xml"),
            ("", "Unsupported output format: "),
        ] {
            let words = ["etcdctl", "-o", format, "get", "a"].map(OsString::from);
            assert_eq!(execute(Mode::Own, &words), Err(Exit::plain(1, message)));
        }
    });
}

#[test]
fn flags_are_read_at_any_position() {
    run_isolated(|| {
        let read = |words: &str| {
            let mut command = command(Mode::Own);
            let words = words.split(' ').map(OsString::from);
            let words = argv::normalize(&command, words).expect("words");
            let matches = command.try_get_matches_from_mut(words).expect("good");
            let (name, inner) = matches.subcommand().expect("a command");
            let verb = super::verbs().find(|verb| verb.name == name);
            let policy = (verb.expect("a row").policy)(inner);
            GlobalOptions::read(Mode::Own, policy, &matches).expect("flags")
        };
        for words in [
            "etcdctl -C a,http://b:5 -C c --debug -o json get --timeout 1.5 x",
            "etcdctl get x -o extended -o json --C a,b:5 --C http://c/ --debug --timeout=1.5",
            "etcdctl member --debug -o json list -C a,b:5,c --timeout 1.5",
        ] {
            let global = read(words);
            let members: Vec<String> = global.members.iter().map(ToString::to_string).collect();
            assert_eq!(members, ["a:4001", "b:5", "c:4001"], "{words}");
            assert!(global.debug && global.sync && global.output == Output::Json);
            assert_eq!(global.timeout, Some(Duration::from_millis(1500)));
        }
        assert!(!read("etcdctl --no-sync -C a get x").sync);
        for (words, limit, follows_files) in [
            ("get x", Some(Duration::from_secs(2)), false),
            ("watch x", None, false),
            ("status --watch", None, false),
            ("announce x 1", None, true),
            ("lock x -- true", None, true),
            ("with-lock x -- true", None, true),
            ("hook check", Some(Duration::from_secs(2)), true),
        ] {
            let global = read(&format!("etcdctl --total-timeout 2 -C a {words}"));
            assert_eq!(global.total_timeout, limit, "{words}");
            assert_eq!(global.credential_files.is_some(), follows_files, "{words}");
        }
    });
}
