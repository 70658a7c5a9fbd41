//! Templates are right, or refuse.

use super::site::Site;

const KEYS: &[(&str, &str)] = &[
    ("/a/html", "a<b&c'"),
    ("/a/lines", "a\nb"),
    ("/a/separator", "a\u{2028}b: c"),
    ("/a/_s", "x"),
    ("/a/j", r#"{"t":true,"n":null,"in":false}"#),
    ("/a/w/a/k", "3"),
    ("/a/w/a-x", "1"),
    ("/a/w/b", "2"),
];

/// Renders each template, and compares its output, or a part of its error.
fn check(cases: impl IntoIterator<Item = (String, Result<&'static str, &'static str>)>) {
    let (site, cases) = (Site::new(KEYS), Vec::from_iter(cases));
    for (index, (text, _)) in cases.iter().enumerate() {
        site.hook(
            &format!("h{index}"),
            &format!("{{% set j = json(get('/a/j')) %}}{text}"),
        );
    }
    let _watcher = site.start();
    let wrong = cases
        .iter()
        .enumerate()
        .filter_map(|(index, (text, expected))| {
            match (site.outcome(&format!("h{index}")), expected) {
                (Ok(output), Ok(expected)) if output == *expected => None,
                (Err(error), Err(part)) if error.contains(part) => None,
                (outcome, _) => Some(format!("{text}: {outcome:?}\n")),
            }
        });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_missing_key_is_an_error_through_every_filter() {
    let filters = "abs attr('a') b64decode b64encode basename batch(1) bool capitalize center chain([]) count dictsort \
        dirname e escape filesizeformat first float forceescape format groupby('a') indent int items join last length \
        lines list lower map('upper') max min pluralize pprint quote_haproxy quote_haproxy_format quote_nginx reject \
        rejectattr('a') replace('a','b') reverse round safe select selectattr('a') slice(1) sort split string striptags \
        sum title tojson trim truncate unique upper urlencode values wordcount wordwrap zip([]) \
        quote regex_replace('a') to_json to_nice_json to_nice_yaml to_yaml";
    let others = [
        "X",
        "[X, 'a'] | join(':')",
        "[X]",
        "{'a': [X]} | tojson",
        "{'a': X} | urlencode",
        "'%s' | format(X)",
        "[X] | map('quote_nginx') | list",
        "['a', 'b'] | join(X)",
        "'a' | replace('a', X)",
        "'a' ~ [X]",
        "X ~ 'a'",
        "':'.join([X])",
        "X.split()",
        "X[:3]",
        "[1, X] | sum",
        "[{'v': X}] | join(attribute='v')",
    ];
    let all = filters
        .split(' ')
        .map(|filter| format!("X | {filter}"))
        .chain(others.map(String::from));
    check(all.map(|text| {
        (
            format!("{{{{ {} }}}}", text.replace('X', "get('/a/pw')")),
            Err("there is no value, and no default, for `"),
        )
    }));
}

#[test]
fn values_stay_text() {
    let cases = [
        (
            "get('/a/pw') | quote_nginx ~ 'a'",
            Err("`get('/a/pw') | quote_nginx ~ 'a'`"),
        ),
        ("get('/a/html') | e", Ok("a&lt;b&amp;c&#39;")),
        (
            "get('/a/html') | wordwrap | escape",
            Ok("a&lt;b&amp;c&#39;"),
        ),
        ("get('/a/lines') | e", Err("line break")),
        ("get('/a/lines') | wordwrap", Err("line break")),
        ("get('/a/separator')", Err("line break")),
        ("get('/a/separator') | tojson", Ok(r#""a\u2028b: c""#)),
        (
            "get(get('/a/lines'))",
            Err("/... is not below /a, the key of the hook (key /a/lines)"),
        ),
        (
            "j.t | quote_nginx ~ j.t | quote_haproxy",
            Ok("\"true\"'true'"),
        ),
        (
            "j.t ~ '/' ~ j.in ~ (1 == 1) ~ 1 is odd",
            Ok("true/falsetruetrue"),
        ),
        (
            "[j.t, 1] | join(',') ~ '%s' | format(j.t) ~ j.t | string",
            Ok("true,1truetrue"),
        ),
        ("j.n | quote_nginx", Err("null")),
        ("'a' ~ j.n", Err("null")),
        ("[j.n] | join", Err("null")),
        ("j.n | tojson", Ok("null")),
        (
            "'50% %[env(A)]' | quote_haproxy_format",
            Ok("'50%% %%[env(A)]'"),
        ),
        ("get('/a/_s', 'D')", Err("/a/_s is hidden")),
        ("exists('/a/_s')", Err("hidden")),
        ("glob('/a/*/_s')", Err("hidden")),
    ];
    check(cases.map(|(text, expected)| (format!("{{{{ {text} }}}}"), expected)));
}

#[test]
fn usual_jinja_works() {
    let cases = [
        (
            "{% for l in [[1], [], [0, 1], []] %}{% for x in l %}{{ x }}{% if x %}{% break %}{% else %},{% endif %}\
             {%- else -%} - {%- endfor %}{% endfor %}",
            "1-0,1-",
        ),
        (
            "{{ 'a b&' | urlencode }} {{ 'aa bb cc dd ee' | truncate(8) }}",
            "a%20b%26 aa...",
        ),
        (
            "{{ 'aa bb' | wordwrap(2) }}{{ 'ab' | center(5) }}{{ 'a b' | wordcount }}",
            "aa\nbb  ab 2",
        ),
        (
            "{{ 'a:b'.split(':')[1] }}{% for k, v in {'a': 1}.items() %}{{ k ~ v }}{% endfor %}",
            "ba1",
        ),
        (
            "{{ get('/a/no') | default('d') | upper }}{{ [get('/a/no'), 'a'] | select | join }}",
            "Da",
        ),
        (
            "{{ ('a' if false) | upper }}{{ 'b' ~ ('a' if false) }}{{ get('/a/no') or 'c' }}",
            "bc",
        ),
        (
            "{{ 'a' ~ -1 ~ 2 * 3 ~ 1.5e-1 if 'a'~1 in ['a1'] else 0 -}} {{ {'k'~1: 'v'~2}['k'~1] }}",
            "a-160.15v2",
        ),
        (
            "{% raw %}{{ a ~ b | e }}{% endraw %}{# ' #}~ | e{{ '\\' ~ | e }}' }}",
            "{{ a ~ b | e }}~ | e' ~ | e }}",
        ),
        (
            "{% for x in[1, 2, 3][1:][:1] %}{{ x }}{% endfor %}{{ 'x'~('a' ~ 'b')[1:]~node('/a/w').key[1:2] }}",
            "2xba",
        ),
        (
            "{% filter trim | upper %} a {% endfilter %}{% set x | upper %}b{% endset %}{{ x }}",
            "AB",
        ),
        (
            "{{ (get('/a/lines') ~ '\\n') | safe }}{{ ['a', 'b'] | join('\\n' | safe) }}",
            "a\nb\na\nb",
        ),
        (
            "{{ ls('/a/w') | join(' ', attribute='name') }} {{ tree('a//w/') | join }}",
            "a a-x b /a/w/a-x/a/w/a/k/a/w/b",
        ),
        (
            "{{ glob('/a/w/*') | join }} {{ glob('/a/*/*/?') | join }} {{ glob('/a/w/*-*x*') | join }}{{ glob('/a/w/b?') | join }}",
            "/a/w/a-x/a/w/b /a/w/a/k /a/w/a-x",
        ),
    ];
    check(cases.map(|(text, expected)| (text.to_owned(), Ok(expected))));
}

#[test]
fn a_template_beyond_a_limit_ends_no_other_hook() {
    let chain =
        |start: &str, link: &str, count, end: &str| format!("{start}{}{end}", link.repeat(count));
    let links = [
        "~1",
        "|abs",
        "+1",
        ".a",
        "[0]",
        "()",
        " or 1",
        " if 1 else 1",
        " is odd",
    ];
    let chains = links.map(|link| (chain("{{ 1", link, 10_000, " }}"), Err("too complex")));
    check(chains.into_iter().chain([
        (chain("{{ ", "not ", 10_000, "1 }}"), Err("too complex")),
        (chain("{{ ", "(", 10_000, ""), Err("too complex")),
        (
            chain("{% if 0 %}", "{% elif 0 %}", 10_000, "{% endif %}"),
            Err("too complex"),
        ),
        (chain("", "{% if 1 %}", 10_000, ""), Err("too complex")),
        (
            "{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}".into(),
            Err("recursion"),
        ),
        (
            chain("{% for i in range(999) %}", "x", 99_999, "{% endfor %}"),
            Err("longer than"),
        ),
        (chain("{{ ''", "~''", 990, " }}"), Ok("")),
        (chain("{{ ", "not ", 1990, "1 }}"), Ok("true")),
        (
            chain("{% if 0 %}", "{% elif 0 %}", 2000, "{% endif %}"),
            Ok(""),
        ),
        (chain("{{ [", "1,", 10_000, "] | length }}"), Ok("10000")),
    ]));
}

#[test]
fn oversize_files_are_refused_briefly_in_bounded_memory() {
    const CHECK: (&str, &str) = ("hooks.d/h.yaml", "hook check --dir hooks.d");
    const CONVERT: (&str, &str) = ("t", "hook convert --api v2 --templates . r.toml");
    let site = Site::new(&[]);
    let run = |command: &str| site.shell(&format!("ulimit -d 262144; etcdctl {command}"));
    site.write(
        "r.toml",
        "template = {src = 't', dest = '/x', keys = ['/a']}",
    );
    for ((file, command), text, cause) in [
        (
            CHECK,
            format!("a: {}", "[".repeat(100_000)),
            "nested deeper",
        ),
        (
            CHECK,
            format!("a: {}", "[']', ".repeat(100_000)),
            "nested deeper",
        ),
        (
            CHECK,
            format!(
                "a: &a {}\nb: [{}]",
                "x".repeat(200_000),
                "*a,".repeat(20_000)
            ),
            "aliases",
        ),
        (
            CHECK,
            (0..20_000).map(|n| format!("k{n}: 1\n")).collect(),
            "unknown key",
        ),
        (
            CHECK,
            format!(
                "a: &a 0.{}\nb: [{}]",
                "1".repeat(200_000),
                "*a,".repeat(20_000)
            ),
            "aliases",
        ),
        (CHECK, "#".repeat(2 << 20), "1 MiB"),
        (
            CONVERT,
            format!("{{{{`a`{}}}}}", "|base".repeat(100_000)),
            "too deeply",
        ),
        (CONVERT, "{{if 1}}".repeat(10_000), "nested deeper"),
        (CONVERT, "x".repeat(2 << 20), "1 MiB"),
    ] {
        site.write(file, &text);
        let ran = run(command);
        assert!(
            ran.code == Some(1) && ran.err.contains(cause) && ran.err.len() < 8000,
            "{cause}: {}",
            ran.err
        );
    }
    let nested = format!(
        "{{{{{}`a`{}}}}}",
        "(trimSuffix ".repeat(20),
        " `b`)".repeat(20)
    );
    site.write("t", &(nested + &"{{$v := 1}}".repeat(2000)));
    let ran = run(CONVERT.1);
    assert!(ran.code == Some(0) && ran.out.len() < 50_000, "{}", ran.err);
}
