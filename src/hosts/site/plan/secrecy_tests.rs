//! Seeded plans of random templates beside secrets. The oracle is the rendering with the real secrets.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_hookfile::offline::OfflineHost;
use oxetcd_testing::effort::quick_or_full;
use oxetcd_testing::random::Random;
use serde_json::{Value, json};

use super::tests::{Fleet, PAGE, SHOP};
use super::{FileChange, render_site};
use crate::{Check, Diagnostic, SuppliedSecrets, compile};

const DEST: &str = "/srv/page";

/// A part of every secret text, and of a key that only a secret has.
const CANARY: &str = "zqx";

/// The variables that come from the secrets `password`, `tokens` (a list) and `logins` (a mapping).
const DERIVED: &str = r#"
url: "db://{{ account }}:{{ password }}@db"
alias: "{{ logins }}"
own: "{{ logins[account] | default('none') }}"
level: "{{ 'high' if tokens | length > 1 else 'low' }}"
db: {name: "{{ account }}", pass: "{{ password }}"}
"#;

/// Expressions that give a text.
const VALUES: &[&str] = &[
    "account",
    "size | string",
    "hostvars.w2.zone",
    "groups.web | map('extract', hostvars, 'zone') | join",
    "password",
    "password[size:]",
    "password.split('-')[0]",
    "(password or 'empty')",
    "(password + account)",
    "('%s:%s' % (account, password))",
    "'{}={}'.format(account, password)",
    "(password | length + size) | string",
    "tokens[0]",
    "tokens | last",
    "tokens | join(account)",
    "tokens | map('upper') | join",
    "logins.root",
    "logins.get(account, 'none')",
    "logins[account] | default(password)",
    "logins | to_json",
    "logins.keys() | sort | first",
    "(account in logins) | ternary('yes', 'no')",
    "{password: 'hit'}.get('', 'miss')",
    "dict([(password, 'hit')]).get('', 'miss')",
    "{'': 'hit'}[password] | default('miss')",
    "[account, password] | join('/')",
    "[account, password] | sort | first",
    "[account, password] | select | list | length | string",
    "([account] + tokens) | last",
    "('' ~ [password])",
    "'{}'.format(*tokens)",
    "'{root}'.format(**logins)",
    "url",
    "own",
    "level",
    "alias.root",
    "db.name",
    "db.get('pass')",
    "(db | combine({'name': own})).name",
    "db | to_nice_yaml",
];

const FILTERS: &[&str] = &[
    "",
    "",
    "",
    " | quote",
    " | upper",
    " | b64encode",
    " | hash('sha1')",
    " | to_json",
    " | urlencode",
    " | length | string",
    " | replace('e', account)",
    " | default('unset', true)",
];

const CONDITIONS: &[&str] = &[
    "size > 1",
    "password is defined",
    "'pass' in db",
    "account in logins",
    "logins[account] is defined",
    "logins is mapping",
    "not password",
    "'' in db.values()",
    "1 < tokens | length < 3",
    "VALUE",
    "VALUE | length > 12",
];

/// Parts of a template. Each prints whole lines.
const STATEMENTS: &[&str] = &[
    "plain LABEL\n",
    "LABEL = {{ VALUE }};\n",
    "LABEL = {{ VALUE ~ '+' ~ VALUE }};\n",
    "LABEL = {{ 'on' if CONDITION else 'off' }};\n",
    "{% if CONDITION %}\nCREATE LABEL\nBODY{% else %}\nDROP LABEL\n{% endif %}\n",
    "{% for n in range(size) %}\nBODY{% endfor %}\n",
    "{% for n in ['ann', account] %}\nLABEL {{ logins[n] | default('') }};\n{% endfor %}\n",
    "{% for n in ['ann', 'bob'] if n in logins %}\nLABEL {{ n }};\n{% endfor %}\n",
    "{% for token in tokens %}\nLABEL {{ loop.index }} {{ token }};\n{% endfor %}\n",
    "{% for k, v in alias.items() %}\nLABEL {{ k }} {{ v }};\n{% endfor %}\n",
    "{% for k, v in db.items() %}\nLABEL {{ k }} {{ v | quote }};\n{% endfor %}\n",
    "{% set local = VALUE %}\nLABEL {{ local }};\n",
    "{% set block %}<{{ VALUE }}>{% endset %}\nLABEL {{ block | upper }};\n",
    "{% set all = [] %}{% set _ = all.append(VALUE) %}\nLABEL {{ all[0] }};\n",
    "{% set ns = namespace(v=VALUE) %}{% if ns.v %}\nLABEL set\n{% endif %}\n",
    "{% macro row(v) %}LABEL {{ v }};{% endmacro %}\n{{ row(VALUE) }}\n",
    "{% macro pick(v) %}LABEL {{ 1 if v else 0 }};{% endmacro %}\n{{ pick(v=VALUE) }}\n",
    "{% macro wrap() %}LABEL {{ caller() }};{% endmacro %}\n{% call wrap() %}{{ VALUE }}{% endcall %}.\n",
    "{% filter upper %}\nBODY{% endfilter %}\n",
];

#[derive(Clone, Debug)]
struct Version {
    statements: Vec<String>,
    variables: BTreeMap<&'static str, Value>,
    secrets: Value,
}

/// The ways in which a plan can get the secrets.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Access {
    Supplied,
    Stored,
    Denied,
}

impl Version {
    fn generate(random: &mut Random) -> Self {
        let count = 1 + random.below(2);
        Self {
            statements: (0..count).map(|_| generate_statement(random)).collect(),
            variables: BTreeMap::from([
                ("account", json!("ann")),
                ("size", json!(1)),
                ("zone", json!("east")),
            ]),
            secrets: generate_secrets(random),
        }
    }

    fn with_template(template: &str) -> Self {
        Self {
            statements: vec![template.to_owned()],
            ..Self::generate(&mut Random::new(0))
        }
    }

    /// Returns a version with another statement or variable, and the same secrets.
    fn edit(&self, random: &mut Random) -> Self {
        let mut edited = self.clone();
        match random.below(6) {
            0 => edited.statements.push(generate_statement(random)),
            1 => edited.statements[0] = generate_statement(random),
            2 => edited.statements[0] = self.statements[0].replacen(" }}", " | title }}", 1),
            3 => edited
                .variables
                .extend([("size", json!(2)), ("zone", json!("west"))]),
            _ => edited.variables.extend([("account", json!("bob"))]),
        }
        edited
    }

    fn write(&self, fleet: &mut Fleet) {
        fleet.write(
            SHOP,
            "restart: shop\nport: 80\nsecrets: [password, tokens, logins]\n",
        );
        fleet.write("services/shop/defaults.yml", DERIVED);
        fleet.write("group_vars/web.yml", &json!(self.variables).to_string());
        fleet.write(PAGE, &format!("start\n{}end\n", self.statements.concat()));
        fleet.secrets =
            SuppliedSecrets::parse("secrets", &self.secrets.to_string()).expect("valid secrets");
    }

    /// Returns a fleet in which this version is in force.
    fn apply(&self) -> Fleet {
        let mut fleet = Fleet::new();
        self.write(&mut fleet);
        let (_, wanted) = fleet
            .try_plan()
            .unwrap_or_else(|errors| panic!("{self:?}: {errors:?}"));
        fleet.stored.keys = wanted.keys.into_iter().collect();
        fleet
    }

    /// Plans this version, and checks that no part of the plan has a secret.
    fn plan(&self, applied: &Fleet, access: Access) -> Option<FileChange> {
        let mut fleet = Fleet {
            sources: applied.sources.clone(),
            stored: applied.stored.clone(),
            status: applied.status.clone(),
            secrets: SuppliedSecrets::default(),
        };
        self.write(&mut fleet);
        if access != Access::Supplied {
            fleet.secrets = SuppliedSecrets::default();
        }
        if access == Access::Denied {
            fleet.deny_secrets();
        }

        let plan = fleet.plan();
        assert!(
            !format!("{plan:?}").to_lowercase().contains(CANARY),
            "{plan:?}"
        );
        let changes = plan.list_changes_on("w1");
        let mut files = changes.iter().flat_map(|change| &change.effect.files);
        files.find(|file| file.path == Path::new(DEST)).cloned()
    }
}

fn generate_statement(random: &mut Random) -> String {
    let mut text = String::from("BODY");
    for symbol in ["BODY", "CONDITION", "VALUE", "LABEL"] {
        while text.contains(symbol) {
            let replacement = match symbol {
                "BODY" => random.pick(STATEMENTS).to_string(),
                "CONDITION" => random.pick(CONDITIONS).to_string(),
                "VALUE" => format!("{}{}", random.pick(VALUES), random.pick(FILTERS)),
                _ => format!("line{}", random.below(1000)),
            };
            text = text.replacen(symbol, &replacement, 1);
        }
    }
    text
}

fn generate_secrets(random: &mut Random) -> Value {
    let generate_text = |random: &mut Random| {
        let start = random.pick(&["", "a-", "it's ", "\"/"]);
        format!("{start}{CANARY}{}", random.below(100_000))
    };

    let mut logins = json!({ "root": generate_text(random) });
    for name in ["ann", "bob", CANARY] {
        if random.permille(600) {
            logins[name] = json!(generate_text(random));
        }
    }

    let tokens = Vec::from_iter((0..=random.below(3)).map(|_| generate_text(random)));
    let password = if random.permille(250) {
        String::new()
    } else {
        generate_text(random)
    };
    json!({ "password": password, "tokens": tokens, "logins": logins })
}

/// Returns the file that w1 gets with the fleet's supplied secrets, and the warnings.
fn render(fleet: &Fleet) -> (String, Vec<Diagnostic>) {
    let host = OfflineHost {
        name: Some("w1".to_owned()),
        address: None,
    };
    let compiled = compile(&fleet.sources).expect("a valid site");
    let (paths, warnings) = render_site(&compiled, &fleet.secrets, &host).expect("a rendering");

    let page = paths
        .iter()
        .find(|path| path.dest == Path::new(DEST))
        .expect("the page");
    (
        String::from_utf8_lossy(page.content.as_bytes()).into_owned(),
        warnings,
    )
}

/// Returns whether `shown` is `real`, with masks in place of some parts.
fn is_masked_form(shown: &str, real: &str) -> bool {
    let Some((start, mask)) = shown.split_once("<secret ") else {
        return shown == real;
    };
    let Some(real) = real.strip_prefix(start) else {
        return false;
    };

    // The mask ends at the first `>` outside the literals of its expression.
    let mut ends = mask.match_indices('>').map(|(end, _)| end);
    let end = ends
        .find(|end| mask[..*end].matches('\'').count() % 2 == 0)
        .expect("the end of the mask");
    (0..=real.len()).any(|length| is_masked_form(&mask[end + 1..], &real[length..]))
}

/// Checks that `diff` turns `old` into `new`: each of its lines is at its place, and no other line changes.
fn check_rendered_diff(diff: &str, old: &str, new: &str, case: &str) {
    let (mut old, mut new) = (old.lines(), new.lines());
    let mut position = 1;

    for line in diff.lines() {
        if let Some(header) = line.strip_prefix("@@ -") {
            let start = header
                .split([',', ' '])
                .next()
                .and_then(|number| number.parse().ok());
            let start: usize = start.expect("a position");
            for _ in position..start {
                assert_eq!(old.next(), new.next(), "a hidden edit: {case}");
            }
            position = start;
            continue;
        }

        let (sign, shown) = line.split_at(1);
        let is_true = |real: Option<&str>| real.is_some_and(|real| is_masked_form(shown, real));
        let is_right = match sign {
            "+" => is_true(new.next()),
            "-" if shown.ends_with("***") => {
                let kept = shown.trim_end_matches('*');
                let public = kept.split("<secret ").next().unwrap_or_default();
                old.next().is_some_and(|real| real.starts_with(public))
            }
            "-" => is_true(old.next()),
            _ => {
                let unchanged = old.next();
                unchanged == new.next() && is_true(unchanged)
            }
        };
        assert!(is_right, "the host does not get {line:?}: {case}");
        position += usize::from(sign != "+");
    }
    assert!(old.eq(new), "a hidden edit: {case}");
}

/// Checks that a template's diff says why it is one, and has the edit.
fn check_template_diff(file: &FileChange, old: &Version, new: &Version, case: &str) {
    let is_reason =
        |detail: &String| detail.contains("template, because") && detail.contains("secret");
    assert!(file.details.iter().any(is_reason), "{case}");

    let diff = file.diff.as_deref().unwrap_or_default();
    let (before, after) = (old.statements.concat(), new.statements.concat());
    for (sign, text, other) in [('-', &before, &after), ('+', &after, &before)] {
        for line in text.lines().filter(|line| !other.contains(line)) {
            let mut cuts = diff.lines().filter_map(|shown| shown.strip_suffix("***"));
            let is_cut =
                sign == '-' && cuts.any(|start| format!("{sign}{line}").starts_with(start));
            assert!(
                is_cut || diff.contains(&format!("\n{sign}{line}\n")),
                "{case}"
            );
        }
    }

    if old.variables != new.variables {
        let mut edits = new
            .variables
            .iter()
            .filter(|(name, value)| old.variables[*name] != **value);
        assert!(
            edits.any(|(name, value)| diff.contains(&format!("{name}: {value}\n"))),
            "{case}"
        );
    }
}

#[test]
fn no_plan_shows_a_secret_hides_an_edit_or_invents_a_line() {
    let seeds = quick_or_full(60, 500);
    let (mut masked_diffs, mut template_diffs) = (0, 0);

    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let old = Version::generate(&mut random);
        let new = old.edit(&mut random);
        let mut fleet = old.apply();
        let (before, _) = render(&fleet);
        new.write(&mut fleet);
        let (after, _) = render(&fleet);

        // A role without the secrets gets the same diff, so the diff cannot have even an encoded secret.
        let file = new.plan(&fleet, Access::Denied);
        let case = format!("seed {seed}: {old:?}\n{new:?}\n{file:?}\n{before}{after}");
        let diff = file.as_ref().and_then(|file| file.diff.clone());
        for access in [Access::Supplied, Access::Stored] {
            let known = new.plan(&fleet, access);
            assert_eq!(known.is_some(), before != after, "{case}");
            assert!(known.is_none_or(|known| known.diff == diff), "{case}");
        }

        // Old text is cut only if a new statement may have replaced it with a secret.
        let diff = diff.unwrap_or_default();
        let has_new_statement =
            new.statements.concat().replace(" | title", "") != old.statements.concat();
        assert!(has_new_statement || !diff.contains("***"), "{case}");
        if let Some(file) = file.filter(|file| file.is_template_diff) {
            check_template_diff(&file, &old, &new, &case);
            template_diffs += 1;
        } else {
            check_rendered_diff(&diff, &before, &after, &case);
            masked_diffs += u64::from(diff.contains("<secret "));
        }

        // A rotation is named, and shows no line.
        let rotated = Version {
            secrets: generate_secrets(&mut random),
            ..old
        };
        rotated.write(&mut fleet);
        let file = rotated.plan(&fleet, Access::Supplied);
        assert_eq!(file.is_some(), render(&fleet).0 != before, "{case}");
        if let Some(file) = file {
            assert!(
                file.details
                    .iter()
                    .any(|detail| detail.ends_with(" changes")),
                "{case}"
            );
            assert_eq!(file.diff, None, "{case}");
        }
    }

    println!("{seeds} seeds: {masked_diffs} diffs with masks, {template_diffs} diffs of templates");
    assert!(masked_diffs > seeds / 10 && template_diffs > seeds / 10);
}

#[test]
fn a_value_from_a_secret_is_shown_as_its_expression() {
    let fleet = Version::with_template("").apply();
    for (template, expected) in [
        (
            "{{ password | b64encode }}",
            "<secret password | b64encode>",
        ),
        ("{{ logins[account] }}", "<secret logins['ann']>"),
        ("{{ alias.root | quote }}", "<secret logins.root | quote>"),
        ("{{ tokens | join(',') }}", "<secret tokens | join(',')>"),
        ("{{ url }}", "db://ann:<secret password>@db"),
        (
            "{{ url | quote }}",
            "<secret ('db://ann:' ~ password ~ '@db') | quote>",
        ),
        ("{{ db.name | upper if password is defined }}", "ANN"),
        (
            "{% for k, v in db.items() %}{{ k ~ '=' ~ v }} {% endfor %}.",
            "name=ann pass=<secret password> .",
        ),
        (
            "{% macro m(v) %}[{{ v }}]{% endmacro %}{{ m(password) }}",
            "[<secret password>]",
        ),
    ] {
        let file = Version::with_template(&format!("{template}\n")).plan(&fleet, Access::Denied);
        assert_eq!(
            file.and_then(|file| file.diff),
            Some(format!(" start\n+{expected}\n end\n"))
        );
    }
}

#[test]
fn a_service_that_drops_its_secrets_shows_its_edits_and_no_old_secret() {
    let mut fleet = Version::with_template("{{ tokens[0] or account }}\n").apply();
    fleet.write(SHOP, "restart: shop\nport: 80\n");
    fleet.write("services/shop/files/etc/login.j2", "nobody\n");
    fleet.write(PAGE, "{{ zone }}\n");

    let plan = format!("{:?}", fleet.plan());
    assert!(
        plan.contains(r#"+zone: \"east\""#) && !plan.contains(CANARY),
        "{plan}"
    );
    assert!(plan.contains("in the stored version"), "{plan}");
}

#[test]
fn a_variable_that_becomes_a_secret_is_not_shown() {
    let mut version = Version::with_template("{{ account }} {{ zone }}\n");
    version.variables.insert("account", json!(CANARY));
    let mut fleet = version.apply();
    fleet.write(
        SHOP,
        "restart: shop\nport: 80\nsecrets: [password, account]\n",
    );
    fleet.write("group_vars/web.yml", "zone: west\n");

    let plan = format!("{:?}", fleet.plan());
    assert!(plan.contains("west") && !plan.contains(CANARY), "{plan}");
}

#[test]
fn an_ordinary_edit_beside_a_secret_shows_its_old_text() {
    let fleet = Version::with_template("port 1\nurl ann:{{ password }}@a\n").apply();
    let edited = Version::with_template("port 2\nurl bob:{{ password }}@b\n");

    for access in [Access::Supplied, Access::Stored, Access::Denied] {
        let file = edited.plan(&fleet, access).expect("a change");
        let diff = file.diff.expect("a diff");
        for line in ["-port 1\n", "-url ann:<secret password>@a\n"] {
            assert!(diff.contains(line), "{diff}");
        }
    }
}

#[test]
fn another_use_of_a_public_loop_variable_shows_the_old_text() {
    let with_line = |line: &str| {
        let parts = ["{% for n in [7] %}", line, " {{ password }}\n{% endfor %}"];
        Version::with_template(&parts.concat())
    };
    let fleet = with_line("node {{ n }} weight 1").apply();
    let edited = with_line("node {{ n }} weight {{ n }}");

    let file = edited.plan(&fleet, Access::Denied).expect("a change");
    let diff = file.diff.expect("a diff");
    assert!(
        diff.contains("-node 7 weight 1 <secret password>\n"),
        "{diff}"
    );
}

#[test]
fn a_literal_that_a_stored_secret_replaces_is_not_shown() {
    for (old, new) in [
        ("key = zqx\n", "pass: {{ password }}\n"),
        ("key = zqx\n", "key = {{ password or 'none' }}\n"),
        (
            "{{ alias.root }}\nkey = zqx\n",
            "{{ alias.root }}\npass: {{ alias.get('ann') }}\n",
        ),
        (
            "{% set p = password %}{{ p }}\nkey = zqx\n",
            "{% set p = password %}{{ p }}\npass: {{ p }}\n",
        ),
        (
            "{% for u, p in logins.items() %}{{ p }}\nkey = zqx\n{% endfor %}",
            "{% for u, p in logins.items() %}{{ p }}\npass: {{ p }}\n{% endfor %}",
        ),
        (
            "{% macro m(p) %}{{ p }}\nkey = zqx\n{% endmacro %}{{ m(password) }}",
            "{% macro m(p) %}{{ p }}\npass: {{ p }}\n{% endmacro %}{{ m(password) }}",
        ),
        (
            "{% macro m() %}{{ password }}{% endmacro %}{{ m() }}\nkey = zqx\n",
            "{% macro m() %}{{ password }}{% endmacro %}{{ m() }}\npass: {{ m() }}\n",
        ),
        (
            "{% set p %}{{ password }}{% endset %}{{ p }}\nkey = zqx\n",
            "{% set p %}{{ password }}{% endset %}{{ p }}\npass: {{ p }}\n",
        ),
        (
            "{% with p = password %}{{ p }}\nkey = zqx\n{% endwith %}",
            "{% with p = password %}{{ p }}\npass: {{ p }}\n{% endwith %}",
        ),
        (
            "{{ password }}\nkey = zqx\n",
            "{{ password }}\n{{ {'tls': {'on': true}} | combine({'key': password}) | to_json }}\n",
        ),
        (
            "{{ password }}\nkey = zqx\n",
            "{{ password }}\npass: {{ '}}' ~ password }}\n",
        ),
        (
            "{{ password }}\nkey = zqx\n{# pass: {{ password }} #}\n",
            "{{ password }}\npass: {{ password }}\n",
        ),
        (
            "{{ password }}\nkey = zqx\n{% raw %}{{ password }}{% endraw %}\n",
            "{{ password }}\npass: {{ password }}\n",
        ),
        (
            "{{ db.pass }}\nzqx\n",
            "{{ db.pass }}\npass: {{ db.pass }}\n",
        ),
        (
            "{{ logins.root }}:zqx\n",
            "{{ logins.root }}:{{ logins.get('ann') }}\n",
        ),
    ] {
        let fleet = Version::with_template(old).apply();
        for access in [Access::Stored, Access::Denied] {
            assert!(Version::with_template(new).plan(&fleet, access).is_some());
        }
    }
}

#[test]
fn a_use_between_other_delimiters_hides_the_literal_that_it_replaces() {
    const HEADER: &str = "#jinja2: variable_start_string: '[%', variable_end_string: '%]'\n";

    let mut fleet = Fleet::new();
    fleet.write(PAGE, &format!("{HEADER}[% password %]\nkey = zqx\n"));
    let (_, wanted) = fleet.try_plan().expect("a valid site");
    fleet.stored.keys = wanted.keys.into_iter().collect();

    fleet.write(
        PAGE,
        &format!("{HEADER}[% password %]\npass: [% password %]\n"),
    );
    let plan = format!("{:?}", fleet.plan());
    assert!(plan.contains("+pass: ") && !plan.contains(CANARY), "{plan}");
}

#[test]
fn a_value_that_moves_from_elsewhere_into_an_unknown_secret_is_not_shown() {
    for (service, secret, listed) in [
        ("shop", "password", "password"),
        ("edge", "token", "password, token"),
    ] {
        let mut fleet = Fleet::new();
        let public = format!("services/{service}/files/srv/public");
        let settings = "restart: shop\nport: 80\nhealth: ping";
        fleet.write(&public, "port 1\nkey zqx\n");
        fleet.write(SHOP, &format!("{settings} zqx\nsecrets: [password]\n"));
        let (_, wanted) = fleet.try_plan().expect("a valid site");
        fleet.stored.keys = wanted.keys.into_iter().collect();

        fleet.deny_secrets();
        fleet.write(&public, "port 2\n");
        fleet.write(SHOP, &format!("{settings} -q\nsecrets: [{listed}]\n"));
        fleet.write(
            "services/shop/files/srv/key.j2",
            &format!("{{{{ {secret} }}}}\n"),
        );

        let plan = format!("{:?}", fleet.plan());
        assert!(plan.contains("+port 2") && !plan.contains(CANARY), "{plan}");
    }
}

#[test]
fn the_check_of_a_service_that_leaves_a_host_shows_no_new_secret() {
    let mut fleet = Fleet::new();
    let settings = "restart: shop\nport: 80\ncheck: login";
    fleet.write(SHOP, &format!("{settings} zqx1\nsecrets: [password]\n"));
    let (_, wanted) = fleet.try_plan().expect("a valid site");
    fleet.stored.keys = wanted.keys.into_iter().collect();

    fleet.write(SHOP, &format!("{settings}\nsecrets: [password, token]\n"));
    fleet.edit_site("w1, w2", "w1");
    for (secrets, shown) in [
        ("password: other", "*** hides"),
        ("token: zqx1", "login ***"),
    ] {
        fleet.secrets = SuppliedSecrets::parse("secrets", secrets).expect("valid secrets");
        let plan = format!("{:?}", fleet.plan());
        assert!(plan.contains(shown) && !plan.contains(CANARY), "{plan}");
    }
}

/// Returns a fleet in which `secret` is stored as `password`, beside a public file with `text`.
fn apply_beside_public_file(secret: &str, text: &str) -> Fleet {
    let mut fleet = Fleet::new();
    fleet.write(PAGE, text);
    fleet.write(
        "services/shop/files/etc/login.j2",
        "{{ password | to_json }}\n",
    );
    fleet.secrets =
        SuppliedSecrets::parse("secrets", &format!("password: {secret}")).expect("valid secrets");

    let (_, wanted) = fleet.try_plan().expect("a valid site");
    fleet.stored.keys = wanted.keys.into_iter().collect();
    fleet.secrets = SuppliedSecrets::default();
    fleet
}

#[test]
fn a_copy_of_a_secret_that_stays_public_is_masked_and_its_file_is_named() {
    for (secret, old, new) in [
        ("zqx1", "port 1\nkey zqx1\n", "port 2\nkey zqx1\n"),
        ("zqx1", "port 1\n", "port 2\nlogin -pzqx1\n"),
        ("zqx1", "port 1 zqx1\n", "port 2 zqx1\n"),
        ("zqx@1", "port 1\n", "port 2\ndb://shop:zqx%401@db\n"),
        ("zqx1", "port 1\n", "port 2\n{{ 'zq' ~ 'x1' }}\n"),
        ("zqx1", "port 1\n", "port 2\n{{ password or 'zqx1' }}\n"),
        (
            "\"zqx1\\nzqx2\"",
            "port 1\nzqx1\nzqx2\n",
            "port 2\nzqx1\nzqx2\n",
        ),
    ] {
        let mut fleet = apply_beside_public_file(secret, old);
        fleet.write(PAGE, new);

        // The stored value is also masked by the change that rotates it.
        let rotated =
            SuppliedSecrets::parse("secrets", "password: another").expect("valid secrets");
        for supplied in [SuppliedSecrets::default(), rotated] {
            fleet.secrets = supplied;
            let plan = format!("{:?}", fleet.plan());
            assert!(plan.contains("+port 2") && !plan.contains(CANARY), "{plan}");
            assert!(
                plan.contains("/srv/page of shop has a copy of the secret password"),
                "{plan}"
            );
        }
    }
}

#[test]
fn a_copy_of_a_secret_is_masked_in_the_settings_of_another_service() {
    let mut fleet = apply_beside_public_file("zqx1", "port 1\n");
    fleet.write(
        "services/edge/service.yaml",
        "reload: nginx\nport: 80\ncheck: login zqx1\nhealth: ping zqx1\n",
    );

    let plan = format!("{:?}", fleet.plan());
    assert!(
        plan.contains("login ***") && !plan.contains(CANARY),
        "{plan}"
    );
    assert!(plan.contains("`check` of edge has a copy"), "{plan}");
}

#[test]
fn a_secret_that_is_part_of_a_name_leaves_no_gap_in_it() {
    for word in ["word", "shop"] {
        let mut fleet = apply_beside_public_file(word, "port 1\n");
        fleet.write(PAGE, "port 2\n{{ password }}\n");

        let plan = format!("{:?}", fleet.plan());
        assert!(plan.contains("<secret password>"), "{plan}");
        assert!(!plan.contains("has a copy"), "{plan}");
    }
}

#[test]
fn a_public_part_of_a_secret_is_no_copy() {
    for secret in ["{user: alice, key: zqx1}", "\"alice\\nzqx1\""] {
        let mut fleet = apply_beside_public_file(secret, "port 1\nuser alice\n");
        fleet.write(PAGE, "port 2\nuser alice\n");

        let plan = format!("{:?}", fleet.plan());
        assert!(
            plan.contains(" user alice") && !plan.contains("has a copy"),
            "{plan}"
        );
    }
}

#[test]
fn no_secret_reaches_a_file_through_another_template() {
    let mut fleet = Fleet::new();
    for statement in [
        "include 'login.j2'",
        "import 'login.j2' as login",
        "extends 'login.j2'",
    ] {
        fleet.write(PAGE, &format!("{{% {statement} %}}"));
        assert!(fleet.find_error().contains("include, import or extends"));
    }
}

#[test]
fn render_warns_of_a_branch_that_a_placeholder_has_chosen() {
    let mut fleet =
        Version::with_template("{{ 'CREATE' if 'root' in logins else 'DROP' }}\n").apply();
    let is_warning = |found: &Diagnostic| {
        (found.file.as_str(), found.line, found.check) == (PAGE, 2, Some(Check::Placeholder))
    };
    assert!(!render(&fleet).1.iter().any(is_warning));

    fleet.secrets = SuppliedSecrets::default();
    assert!(render(&fleet).1.iter().any(is_warning));
}
