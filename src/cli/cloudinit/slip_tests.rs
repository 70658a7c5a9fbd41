//! One slip in any line of a secured example: the host is as secure as before, listens only on loopback, or does not start,
//! and no message has a part of a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use oxetcd_base::cluster::join_token::{Claims, P256Key, ShortId};
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::read::read_first;
use oxetcd_base::yaml::report::Report;
use oxetcd_system::config::sources::env::Variables;
use oxetcd_system::config::sources::protection;
use oxetcd_system::config::{Action, Listen, MemberConfig, read_action};
use oxetcd_testing::effort::quick_or_full;

use super::addresses::Kind;
use super::document::Sections;
use super::plan::Step;
use super::prepare::{Context, Outcome, prepare_with};

const SECRET: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
const KEY: &str = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgxKfTq2LmZp0aWc7d";
const WRAPPED: &str = "/etc/credstore/etcd.cloud-config";

/// The ways in which a host is open; `None` if it does not start.
type Exposure = Option<BTreeSet<String>>;

/// The text of each file of a host, and whether all users can read it.
type Files = BTreeMap<String, (String, bool)>;

fn make_token() -> String {
    let claims = Claims {
        id: ShortId([7; 8]),
        ca: P256Key([4; 65]),
        expiry: None,
        role: "worker".to_owned(),
    };
    claims
        .sign(&Secret::parse(SECRET).expect("a secret"))
        .to_text()
}

/// Returns the files of `cloud-config/` and the code blocks of the manual for which `is_wanted` holds, given their language
/// and text. Their placeholders are filled in.
fn find_examples(is_wanted: impl Fn(&str, &str) -> bool) -> Vec<String> {
    let root = Path::new(oxetcd_testing::REPOSITORY);
    let folders = [
        "",
        "docs/reference",
        "docs/cluster",
        "docs/hooks",
        "docs/rollouts",
        "docs/security",
        "cloud-config",
    ]
    .map(|name| fs::read_dir(root.join(name)).expect("a folder"));
    let mut found = Vec::new();
    for path in folders
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
    {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let blocks = match path.extension().and_then(|one| one.to_str()) {
            Some("yaml") => vec![("yaml", &text[..])],
            Some("md") => text
                .split("\n```")
                .skip(1)
                .step_by(2)
                .filter_map(|block| block.split_once('\n'))
                .collect(),
            _ => Vec::new(),
        };
        for (info, text) in blocks {
            if is_wanted(info.split(' ').next().unwrap_or_default(), text) {
                let text = text
                    .replace("@SECRET@", SECRET)
                    .replace("@TOKEN@", &make_token());
                found.push(text.replace("@KEY@", KEY).replace("ITS KEY", KEY));
            }
        }
    }
    found
}

/// Returns a line with each slip.
fn mutate(line: &str) -> BTreeSet<String> {
    let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
    let mut all = BTreeSet::from([
        format!("  {line}"),
        line.trim_prefix("  ").to_owned(),
        if rest.starts_with('[') {
            format!("[{rest}]")
        } else {
            format!("{indent}- {rest}")
        },
    ]);
    let mut misspell = |end: usize| {
        let is_name = |c: char| c.is_ascii_alphabetic() || "_-".contains(c);
        let start = line[..end].trim_end_matches(is_name).len();
        if end - start >= 2 {
            let mut swapped = line.as_bytes().to_vec();
            swapped.swap(start, start + 1);
            all.extend(String::from_utf8(swapped));
            all.insert(format!("{}{}", &line[..end - 1], &line[end..]));
        }
    };
    let separator = [": ", " = ", "="]
        .into_iter()
        .find(|one| line.contains(one))
        .unwrap_or(":");
    let mut others = Vec::new();
    for (at, _) in line.match_indices(separator) {
        let start = at + separator.len();
        let end = line[start..]
            .find([',', '}'])
            .map_or(line.len(), |length| start + length);
        let (key, value, after) = (&line[..at], &line[start..end], &line[end..]);
        misspell(at);
        if value == "managed" || value.starts_with("/etc/credstore") {
            misspell(end);
        }
        others.push(format!("{key}{separator}[{value}]{after}"));
        others.push(format!("{key}:{value}{after}"));
    }
    if others.is_empty() {
        misspell(line.trim_end_matches(']').len());
    }
    all.extend(others);
    all.remove(line);
    all
}

/// Checks every slip in every example. `start` adds what it would print to its second argument.
fn check_slips(examples: &[String], mut start: impl FnMut(&str, &mut String) -> Exposure) {
    let (token, mut failures, mut refused) = (make_token(), Vec::new(), 0);
    let secrets = [SECRET, KEY, &token[25..]];
    let parts: BTreeSet<_> = secrets
        .iter()
        .flat_map(|secret| secret.as_bytes().windows(8))
        .collect();
    for example in examples {
        let mut said = String::new();
        let before = start(example, &mut said).unwrap_or_else(|| panic!("{example}\n{said}"));
        let lines: Vec<&str> = example.lines().collect();
        for (index, line) in lines.iter().enumerate().step_by(quick_or_full(4, 1)) {
            if matches!(line.split_whitespace().next(), None | Some("#")) {
                continue;
            }
            for slip in mutate(line) {
                let (mut changed, mut said) = (lines.clone(), String::new());
                changed[index] = &slip;
                let after = start(&(changed.join("\n") + "\n"), &mut said);
                refused += usize::from(after.is_none());
                let opened = &after.unwrap_or_default() - &before;
                if !opened.is_empty() || said.as_bytes().windows(8).any(|part| parts.contains(part))
                {
                    failures.push(format!("{line:?} as {slip:?}: {opened:?} {said}"));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(refused > 0, "no example was found");
}

/// Lists the protection that the ports of a member lack, unless they are on loopback.
fn list_exposure(config: &MemberConfig, has_secret: bool) -> BTreeSet<String> {
    let (mut open, is_managed) = (BTreeSet::new(), config.managed.is_on);
    for (name, port, files, policy) in [
        (
            "client",
            &config.client,
            &config.client_tls,
            &config.etcd3.client_tls,
        ),
        (
            "peer",
            &config.peer,
            &config.peer_tls,
            &config.etcd3.peer_tls,
        ),
    ] {
        if matches!(&port.listen, Listen::At(all) if all.iter().all(|one| one.is_loopback())) {
            continue;
        }
        let protections = [
            ("TLS", is_managed || files.is_some()),
            (
                "a CA",
                is_managed || files.as_ref().is_some_and(|files| files.ca.is_some()),
            ),
            ("a secret", has_secret || config.peer_secret_file.is_some()),
            ("a revocation list", policy.crl_file.is_some()),
            ("a TLS version", policy.only_version.is_some()),
            (
                "allowed names",
                policy.allowed_common_names.len() + config.peer_allowed_names.len() > 0,
            ),
        ];
        let lacking = protections.iter().filter(|(_, has)| !has);
        open.extend(lacking.map(|(what, _)| format!("{name} port without {what}")));
    }
    open
}

/// Reads the configuration of etcd, with the files of a credential store. `flag` names the one that is called `file`.
fn start_etcd(
    flag: &str,
    mut variables: Variables,
    store: &[(String, String)],
    said: &mut String,
) -> Exposure {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("file");
    fs::write(&file, "").expect("written");
    for (name, text) in store {
        fs::write(directory.path().join(name), text).expect("written");
    }
    variables.insert("CREDENTIALS_DIRECTORY".to_owned(), directory.path().into());
    match read_action(["-config=".into(), flag.into(), file.into()], &variables) {
        // `config.misspelled` does not count: it stops only a member without data.
        Ok(Action::Run { config, notes }) => {
            said.extend(notes);
            let has_secret = directory.path().join("etcd.peer-secret").exists();
            (has_secret || config.peer_secret_file.is_some() || !config.managed.is_on)
                .then(|| list_exposure(&config, has_secret))
        }
        other => {
            *said += &other.expect_err("no other action").to_string();
            None
        }
    }
}

fn start_hook(text: &str, said: &mut String) -> Exposure {
    let hook = oxetcd_hookfile::schema::file::parse(text)
        .map_err(|problems| said.extend(problems.iter().map(ToString::to_string)))
        .ok()?;
    // A slip into a script or a template makes a valid file, which the host refuses to run.
    if !hook.list_refusals().is_empty() {
        return Some(BTreeSet::new());
    }
    let files = hook.templates.iter().filter(|one| one.mode.is_none());
    let files = files.map(|one| format!("{} without a mode", one.dest.display()));
    Some(
        files
            .chain(
                hook.user
                    .is_none()
                    .then(|| format!("hook of {} as root", hook.key)),
            )
            .collect(),
    )
}

/// Writes files as cloud-init does: it skips an item without a path, ignores unknown keys, and stops at a wrong type.
fn run_cloud_init(user_data: &str) -> Files {
    let mut files = Files::new();
    let root = read_first(user_data)
        .ok()
        .filter(|_| user_data.trim_start().starts_with("#cloud-config"));
    let sections = root.iter().filter_map(|(root, _)| root.get("write_files"));
    for item in sections.flat_map(Node::children) {
        let [path, content, mode] =
            ["path", "content", "permissions"].map(|key| item.get(key).map(Node::scalar));
        if !item.is_map() || [path, content].contains(&Some(None)) {
            break;
        }
        let file = (
            content.flatten().unwrap_or_default().to_owned(),
            mode != Some(Some("0600")),
        );
        files.extend(path.flatten().map(|path| (path.to_owned(), file)));
    }
    files
}

/// Returns the files after cloud-init and `etcd-cloudinit.service`; `None` if that refuses the document.
fn run_unit(user_data: &str, said: &mut String) -> Option<Files> {
    let mut files = run_cloud_init(user_data);
    files.insert(
        "/var/lib/cloud/instance/user-data.txt".to_owned(),
        (String::new(), false),
    );
    let mut context = Context {
        sections: Sections::from_names(["coreos"]).expect("known"),
        ..Context::default()
    };
    context.host.hostname = Some("h1".to_owned());
    context
        .addresses
        .set(Kind::PrivateIpv4, "10.0.0.1")
        .expect("an address");
    let read_file = |path: &str| files.get(path).map(|(text, _)| text.clone());
    let mut report = Report::default();
    // The unit reads the user-data also if cloud-init has copied a document out of it.
    let outcome = prepare_with(
        user_data.as_bytes(),
        &context,
        &crate::origins::Origins::default(),
        &read_file,
        &|_| crate::existing_files::Existing::Missing,
        &mut report,
    )
    .map(|prepared| prepared.outcome);
    *said += &report.to_text("user-data");
    if let Outcome::Plan(plan) = outcome? {
        for step in plan.steps {
            if let Step::Write(file) = step {
                files.insert(
                    file.path,
                    (
                        String::from_utf8_lossy(&file.content).into_owned(),
                        file.mode & 4 != 0,
                    ),
                );
            }
        }
    }
    Some(files)
}

/// Checks the slips in documents on a host with the package.
fn check_boots(examples: &[String]) {
    // Most slips leave etcd's options as they are.
    let mut starts = BTreeMap::new();
    check_slips(examples, |user_data, said| {
        let (mut variables, mut store, mut open) = (Variables::new(), Vec::new(), BTreeSet::new());
        for (path, (text, is_public)) in run_unit(user_data, said)? {
            if is_public
                && [SECRET, KEY, "oxetcd1."]
                    .iter()
                    .any(|secret| text.contains(secret))
            {
                open.insert(format!("{path} for all users"));
            }
            if path.contains("/etcd.service.d/") {
                let lines = text
                    .lines()
                    .filter_map(|line| line.strip_prefix("Environment="));
                let pairs = lines.filter_map(|line| line.trim_matches('"').split_once('='));
                variables.extend(pairs.map(|(name, value)| (name.to_owned(), value.into())));
            } else if path.contains("/hooks.d/") {
                open.extend(start_hook(&text, said).unwrap_or_default());
            } else if let Some(name) = path
                .strip_prefix("/etc/credstore/")
                .filter(|_| path != WRAPPED)
            {
                store.push((name.to_owned(), text));
            }
        }
        let start = starts.entry((variables.clone(), store.clone()));
        Some(
            &open
                | start
                    .or_insert_with(|| start_etcd("-config", variables, &store, said))
                    .as_ref()?,
        )
    });
}

fn find_secured_documents() -> Vec<String> {
    let signs = [
        "tls:", "-file:", "_file", "secret:", "token:", "user:", "mode:", "@KEY@",
    ];
    let found = find_examples(|_, text| {
        text.starts_with("#cloud-config") && signs.iter().any(|sign| text.contains(sign))
    });
    assert!(found.len() >= 8, "only {} were found", found.len());
    found
}

#[test]
fn no_slip_in_a_cloud_config_opens_a_host() {
    check_boots(&find_secured_documents());
}

#[test]
fn no_slip_opens_a_host_with_coreos_at_the_top_level() {
    let unwrap = |text: &String| {
        let (before, _) = text.split_once(&format!("  - path: {WRAPPED}"))?;
        let (inner, _) = run_cloud_init(text).remove(WRAPPED)?;
        Some(format!(
            "{}{inner}",
            before.trim_end_matches("write_files:\n")
        ))
    };
    let mut examples: Vec<_> = find_secured_documents().iter().filter_map(unwrap).collect();
    assert!(examples.len() >= 8);
    // The last key of a section can slip without a syntax error, and these have no roles that would stop the start.
    let start = "#cloud-config\ncoreos:\n  etcd:\n    addr: 10.0.0.1:4001\n";
    examples.extend([
        format!("{start}    secret: {SECRET}\n    tls: managed\n"),
        format!("{start}    cert-file: /c\n    key-file: /k\n    ca-file: /ca\n"),
        format!("{start}    bind-addr: 127.0.0.1\n"),
        format!("#cloud-config\ncoreos:\n  etcd: {{addr: 10.0.0.1:4001, tls: managed, secret: {SECRET}}}\n"),
        "#cloud-config\ncoreos:\n  etcd2:\n    advertise-client-urls: https://10.0.0.1:2379\n    cert-file: /c\n    key-file: /k\n    \
         trusted-ca-file: /ca\n    client-cert-auth: true\n".to_owned(),
    ]);
    check_boots(&examples);
}

#[test]
fn a_credential_that_cloud_init_has_not_written_stops_the_first_start() {
    let boot = |first: &str| {
        let text = format!(
            "#cloud-config\nwrite_files: [{{path: {first}}}, {{path: [/a]}}, {{path: /etc/credstore/etcd.ca}}]\ncoreos: {{etcd: {{data-dir: /srv}}}}"
        );
        let mut said = String::new();
        (
            run_unit(&text, &mut said).is_some(),
            said.contains("etcd.ca has not been written"),
        )
    };
    assert_eq!(boot("/b"), (false, true));
    assert_eq!(boot("/srv/member"), (true, false));
}

#[test]
fn security_keys_of_other_tools_and_aliases_are_no_slips() {
    let text = "#cloud-config\nca_certs: {trusted: [x]}\npuppet: {conf: {ca_file: /a}}\ndocker: {tls: true}\nuser: a\n\
        shared: &tls {cert-file: /c, key-file: /k}\nwrite_files: [{path: /etc/etcd/a, append: true, defer: true}]\n\
        coreos:\n  etcd: {<<: *tls, ca-file: ''}\n  flannel: {etcd-cafile: /a}\n  \
        exec-watch: [{name: a, key: /a, command: a, environment: {tls: a, user: b}}]\n";
    let mut said = String::new();
    assert!(
        run_unit(text, &mut said).is_some() && said.is_empty(),
        "{said}"
    );
}

#[test]
fn no_slip_in_a_file_of_options_opens_a_host() {
    let check = |flag, examples: &[String]| {
        check_slips(examples, |text, said| {
            start_etcd(
                flag,
                Variables::new(),
                &[("file".to_owned(), text.to_owned())],
                said,
            )
        });
    };
    let variables = [
        "ETCD_ADDR=10.0.0.1:4001\nETCD_TLS=\"managed\"\nETCD_PEER_SECRET_FILE=/s",
        "ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379\nETCD_CERT_FILE=/c\nETCD_KEY_FILE=/k\nETCD_TRUSTED_CA_FILE=/ca\n\
         ETCD_CLIENT_CRL_FILE=/crl\nETCD_TLS_MIN_VERSION=TLS1.3",
    ].map(String::from);
    let mut ours = find_examples(|language, _| language == "toml");
    ours.extend([
        "addr = '10.0.0.1:4001'\ntls = 'managed'\n[peer]\nsecret_file = '/s'",
        "addr = '10.0.0.1:4001'\ncert_file = '/c'\nkey_file = '/k'\ntrusted_ca_file = '/ca'\n[peer]\naddr = '10.0.0.1:7001'\n\
         cert_file = '/c'\nkey_file = '/k'\nca_file = '/ca'\nallowed_names = 'a'",
    ].map(String::from));
    check("-config", &[&ours[..], &variables].concat());

    let mut of_etcd =
        find_examples(|language, text| language == "yaml" && text.contains("-transport-security:"));
    let section = "-transport-security:\n  cert-file: /c\n  key-file: /k\n  trusted-ca-file: /ca";
    of_etcd.push(format!(
        "listen-client-urls: https://10.0.0.1:2379\nlisten-peer-urls: https://10.0.0.1:2380\nsocket-options:\n  reuse-port: true\n\
         tls-min-version: TLS1.3\nclient{section}\nclient-crl-file: /crl\npeer{section}\n  allowed-cn: a"
    ));
    check("-config-file", &of_etcd);

    // As `EnvironmentFile=`, of which systemd skips the lines that are no assignments.
    check_slips(&variables, |text, said| {
        let pairs = text.lines().filter_map(|line| line.trim().split_once('='));
        let pairs =
            pairs.filter(|(name, _)| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
        let set: Variables = pairs
            .map(|(name, value)| (name.to_owned(), value.trim_matches('"').into()))
            .collect();
        let skipped = protection::find_skipped(text, |name| set.contains_key(name));
        start_etcd("-config", set, &[], said).filter(|_| skipped.is_none())
    });
}

#[test]
fn no_slip_in_a_hook_file_silently_drops_its_user_or_a_mode() {
    let mut examples = find_examples(|language, text| {
        language == "yaml" && oxetcd_hookfile::schema::file::parse(text).is_ok()
    });
    examples.extend([
        format!("key: /a\ncommand: a\nenvironment:\n  API_KEY: {SECRET}\nuser: nobody"),
        "key: /a\ntemplates:\n  - dest: /a\n    inline: |\n      a\n    mode: '0600'\ncommand: |\n  a\nuser: nobody".to_owned(),
    ]);
    check_slips(&examples, start_hook);
}

#[test]
fn no_slip_in_the_roles_grants_more() {
    let mut examples = find_examples(|language, text| {
        language == "yaml" && !text.starts_with('#') && text.contains("{read:")
    });
    examples.push("a:\n  read:\n    - /a\n  write:\n    - /b\nb:\n  read:\n    - /c".to_owned());
    check_slips(&examples, |text, _| {
        let mut report = Report::default();
        let roles = oxetcd_system::config::roles::read(&read_first(text).ok()?.0, &mut report);
        let grants = roles
            .values()
            .map(|role| format!("{:?} {:?}", role.read, role.write));
        report.is_clean().then(|| grants.collect())
    });
}
