//! Documents of `vars`, and the rule for line breaks.

use super::{ANSIBLE, Options, STRICT, check_vars, render_with};

fn render(document: &str, text: &str, options: Options) -> Result<String, String> {
    let keys = [
        ("/s/vars", document),
        ("/s/evil/lines", "x\ny"),
        ("/s/word", "w"),
        ("/s/base64", "eAp5"),
        ("/s/json", r#""x\ny""#),
    ];
    let output = render_with(text, options, &keys, &["/s/vars"]);
    output
        .map(|output| output.text)
        .map_err(|error| error.description)
}

#[test]
fn scalars_have_the_types_of_ansible() {
    for (written, json) in [
        (
            "[yes, No, ON, y, n, yEs, 'no', ~]",
            r#"[true,false,true,"y","n","yEs","no",null]"#,
        ),
        (
            "[0644, 0x1F, 0b11, 1_000, -7, 089, 0o7]",
            r#"[420,31,3,1000,-7,"089","0o7"]"#,
        ),
        (
            "[1.10, .5, 1.0e+3, 1e3, 1.2.3]",
            r#"[1.1,0.5,1000.0,"1e3","1.2.3"]"#,
        ),
        (
            "[22:22, 80:80, 02:30, 2020-01-02]",
            r#"[1342,"80:80","02:30","2020-01-02"]"#,
        ),
        ("[!!str 1, !!int '2', !!float 3]", r#"["1",2,3.0]"#),
    ] {
        let text = render(&format!("v: {written}"), "{{ v | tojson }}", STRICT).expect(written);
        assert_eq!(text.replace(' ', ""), json);
    }

    let from_json = render("{\n\t\"v\": 1e3}", "{{ v }}", STRICT);
    assert_eq!(from_json.as_deref(), Ok("1000.0"));
}

#[test]
fn a_file_as_people_save_it_keeps_its_order_and_merges() {
    let document = "---\na: &a {z: 1, y: 1}\nb: &b {x: 2, z: 2}\nv:\n  w: 3\n  <<: [*a, *b]\n  y: 3\nt: |\n  a\n  b\n";
    let text = "{% for name, item in v.items() %}{{ name }}{{ item }} {% endfor %}{{ t | safe }}";

    for saved in [
        document.to_owned(),
        document.replace('\n', "\r\n"),
        document.replace(": ", ":\t"),
        format!("\u{feff}{document}...\n"),
    ] {
        assert_eq!(
            render(&saved, text, STRICT).as_deref(),
            Ok("x2 z1 y3 w3 a\nb\n"),
            "{saved:?}"
        );
    }
}

#[test]
fn an_invalid_document_names_its_line_and_no_value() {
    for (document, cause) in [
        ("a:\n\tb: hunter", "has a tab"),
        ("\nhunter", "expected a mapping"),
        ("\na: {{ hunter }}", "in quotes"),
        ("\na: !hunter x", "unsupported tag"),
        ("\na: !hunter", "unsupported tag"),
        ("\na: !!int hunter", "type of its tag"),
        ("\na: [::1, hunter]", "with : in quotes"),
        ("\na: [:80, :443]", "with : in quotes"),
        ("\n<<: hunter", "needs a mapping"),
        ("a: hunter\n---\nb: 1", "only one"),
    ] {
        let error = check_vars("/v", document.as_bytes())
            .expect_err(document)
            .description;
        assert!(
            error.starts_with("/v:2: ") && error.contains(cause),
            "{error}"
        );
        assert!(!error.contains("hunter"), "{error}");
    }

    assert_eq!(check_vars("/v", b"---\n# Nothing yet.\n"), Ok(()));
}

#[test]
fn later_documents_override_and_only_those_of_hosts_may_be_missing() {
    let keys = [("/s/all", "a: 1\nm: {x: 1}"), ("/s/hosts/w1", "m: {y: 2}")];
    let render = |vars| render_with("{{ a }}{{ m | join }}", STRICT, &keys, vars);

    assert_eq!(
        render(&["/s/all", "/s/hosts/${host}"]).expect("both").text,
        "1y"
    );
    assert_eq!(
        render(&["/s/all", "/s/other/${host}"]).expect("one").text,
        "1x"
    );
    assert!(
        render(&["/s/other"])
            .expect_err("missing")
            .description
            .contains("has no value")
    );
    assert!(
        render(&["/s/hosts"])
            .expect_err("nested")
            .description
            .contains("is a directory")
    );
}

#[test]
fn a_variable_with_a_template_fails_where_it_is_used() {
    let document = "t: '{{ a }}'\nl: ['{{ a }}', '{% b %}']\nm: {ok: 1, t: '{{ a }}'}\n\
        raw: !unsafe '{{ a }}'\nall: !unsafe [{t: '{{ b }}'}]";

    for options in [STRICT, ANSIBLE] {
        let text = render(document, "{{ m.ok }}{{ raw }}{{ all[0].t }}", options);
        assert_eq!(text.as_deref(), Ok("1{{ a }}{{ b }}"));

        for expression in [
            "t",
            "t | default(1)",
            "m.t | default(1)",
            "m",
            "l | sort",
            "'a' in l",
            "m | to_json",
            "1 if m.t",
        ] {
            let error = render(document, &format!("{{{{ {expression} }}}}"), options)
                .expect_err(expression);
            assert!(
                error.contains("`!unsafe`") && error.contains("key /s/vars, line"),
                "{expression}: {error}"
            );
        }
    }
}

#[test]
fn quoted_flags_and_misspelled_fields_are_mistakes() {
    let document = "flag: 'no'\ntls: {enabled: yes}\nenv: prod";
    let fail = |text| render(document, text, STRICT).expect_err(text);
    assert!(fail("{{ 1 if flag }}").ends_with("(key /s/vars)"));
    assert!(fail("{{ 1 if tls.enabeld }}").contains("`tls.enabeld`"));

    let text = "{{ flag if flag }} {{ env }} {{ debug | default('off') }}";
    assert_eq!(
        render(document, text, ANSIBLE).as_deref(),
        Ok("no prod off")
    );
}

#[test]
fn in_the_syntax_of_ansible_line_breaks_pass_only_from_vars() {
    let document = r#"v: "a\nb""#;
    let print = |expression| {
        let text = format!("{{% set key = get('/s/evil/lines') %}}{{{{ {expression} }}}}");
        render(document, &text, ANSIBLE)
    };

    for (expression, expected) in [
        ("v", "a\nb"),
        ("v | upper | indent(1)", "A\n B"),
        ("v[1:] ~ get('/s/word')", "\nbw"),
        ("v + get('/s/word')", "a\nbw"),
        (r"[v, get('/s/word')] | join('\n')", "a\nb\nw"),
        (r"key | replace('\n', ' ')", "x y"),
        ("key | safe", "x\ny"),
    ] {
        assert_eq!(print(expression).as_deref(), Ok(expected), "{expression}");
    }

    for expression in [
        "key",
        "v ~ key",
        "v + key",
        "key[1:]",
        "key | indent",
        "[v, key] | join",
        "v | replace('a', key)",
        "(v ~ '%s') | format(key)",
        r"ls('/s/evil') | map(attribute='value') | join('\n')",
        "get('/s/base64') | b64decode",
        "json(get('/s/json'))",
        "v | regex_replace('a', get('/s/json'))",
        "(v ~ '%s') % key",
    ] {
        let error = print(expression).expect_err(expression);
        assert!(error.contains("line break"), "{expression}: {error}");
    }

    assert_eq!(render(document, "{{ v }}", ANSIBLE).as_deref(), Ok("a\nb"));
    assert!(render(document, "{{ v }}", STRICT).is_err_and(|error| error.contains("`| safe`")));
}
