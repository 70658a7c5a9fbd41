//! `hook convert`.
//!
//! `confd.json` has templates with their output, or null for an error, as recorded from Go 1.19's `text/template`
//! with the functions and the store of confd at commit 919444eb.

use serde_json::Value;

use oxetcd_testing::effort::quick_or_full;

use super::site::{Ran, Site};

fn convert(site: &Site, name: &str, resource: &str, template: &str) -> Ran {
    site.write(
        "r.toml",
        &format!(
            "[template]\nsrc = 't'\ndest = {:?}\n{resource}",
            site.path(name)
        ),
    );
    site.write("t", template);
    let ran = site.shell("etcdctl hook convert --api v2 --templates . r.toml");
    site.write(
        &format!("hooks.d/{name}.yaml"),
        &format!("{}environment: {{EMPTY: ''}}\n", ran.out),
    );
    ran
}

fn compare_with_confd(prefix: &str, batches_max: usize) {
    let recorded: Value = serde_json::from_str(include_str!("confd.json")).expect("JSON");

    // Use batches, because the service checks each template in a child process before it starts any hook.
    let batches = recorded["cases"].as_array().expect("cases").chunks(20);
    for cases in batches.take(batches_max) {
        compare_cases(prefix, &recorded["keys"], cases);
    }
}

fn compare_cases(prefix: &str, keys: &Value, cases: &[Value]) {
    let site = Site::new(&[]);
    for (key, value) in keys.as_object().expect("keys") {
        site.put(&format!("{prefix}{key}"), value.as_str().expect("a value"));
    }
    // confd sees none of these.
    site.put(&format!("{prefix}/c/k"), "outside");
    site.put(&format!("{prefix}/a/_s"), "hidden");
    site.ctl(&format!("mkdir {prefix}/a/svc/old/empty"));

    let resource = format!("Prefix = '{prefix}'\nkeys = ['/a', 'b/']");
    for (index, case) in cases.iter().enumerate() {
        let ran = convert(
            &site,
            &format!("h{index}"),
            &resource,
            case[0].as_str().expect("text"),
        );
        assert_eq!(ran.code, Some(0), "{case}: {ran:?}");
    }
    let _watcher = site.start();
    let wrong = cases.iter().enumerate().filter_map(|(index, case)| {
        let outcome = site.outcome(&format!("h{index}"));
        (outcome.as_deref().ok() != case[1].as_str()).then(|| format!("{case}: {outcome:?}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn converted_templates_give_the_bytes_of_confd() {
    compare_with_confd("", usize::MAX);
}

#[test]
fn converted_templates_give_the_bytes_of_confd_below_a_prefix() {
    compare_with_confd("/p/a", quick_or_full(1, usize::MAX));
}

#[test]
fn rare_forms_are_refused_with_their_line() {
    let site = Site::new(&[]);
    for template in [
        "{{datetime}}",
        "{{lookupIP `x`}}",
        "{{.}}",
        "{{$x}}",
        "{{if true}}",
        "{{end}}",
        "{{else}}",
        "{{|}}",
        "{{getv",
        "{{unknown 1}}",
        "{{base}}",
        "{{'a'}}",
        "{{print 010}}",
        "{{printf `%e` 1.5}}",
        "{{printf `%s`}}",
        "{{template `none`}}",
        "{{block `b` 1}}{{end}}",
        "{{range getvs `/a`}}{{.Value}}{{end}}",
        "{{$l := ls `/a`}}{{reverse $l}}{{$l}}",
    ] {
        let ran = convert(&site, "h", "keys = ['/a']", &format!("a\n{template}"));
        assert!(
            ran.code == Some(1) && ran.err.starts_with("./t:2: error: "),
            "{template}: {ran:?}"
        );
        assert!(ran.out.contains("convert_by_hand("), "{ran:?}");
    }
    for (resource, cause) in [
        ("keys = ['/a/_h', '/a']", "/a/_h is hidden"),
        ("mode = '0999'", "mode"),
        ("mode = 'rw'", "mode"),
        ("check_cmd = 'x {{.dest}}'", "check_cmd"),
        ("keys = 1", "keys"),
        ("keys = ", "line 4"),
    ] {
        let ran = convert(&site, "h", resource, "");
        assert!(ran.code == Some(1) && ran.err.contains(cause), "{ran:?}");
    }
}

#[test]
fn resources_mean_what_they_do_in_confd() {
    let site = Site::new(&[("/a/_h/k", "v")]);
    let cases = [
        ("Mode = '0600'\nreload_cmd = 'exit 0'", "600"),
        ("mode = '416'\nreload_cmd = ':'\nuid = -1", "640"),
        (
            "mode = ''\r\nreload_cmd = '' # none\r\ncheck_cmd = ''",
            "644",
        ),
        (
            "CHECK_CMD = 'test -s {{ .src}}'\nreload_cmd = 'exec true'",
            "644",
        ),
    ];
    for (index, (resource, _)) in cases.iter().enumerate() {
        let ran = convert(
            &site,
            &format!("h{index}"),
            &format!("keys = ['/a/_h']\n{resource}"),
            "\u{feff}{{getv `/a/_h/k`}}",
        );
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    let _watcher = site.start();
    site.wait_for_status("4 up to date");
    for (index, (_, mode)) in cases.iter().enumerate() {
        assert_eq!(
            site.shell(&format!("stat -c %a h{index}; cat h{index}"))
                .out,
            format!("{mode}\nv")
        );
    }
}

#[test]
fn a_value_adds_no_line_to_a_converted_template() {
    let site = Site::new(&[("/a/k", "a\nb"), ("/a/j", r#"{"k":"a\nb"}"#)]);
    let cases = [
        "{{getv `/a/k`}}",
        "{{println (getv `/a/k`)}}",
        "{{join (getvs `/a/*`) `\n`}}",
        "{{gets `/a/*`}}",
        "{{(json (getv `/a/j`)).k}}",
        "{{base64Decode `YQpi`}}",
        "{{index (split (getv `/a/k`) `,`) 0}}",
    ];
    for (index, template) in cases.iter().enumerate() {
        convert(&site, &format!("h{index}"), "keys = ['/a']", template);
    }
    let _watcher = site.start();
    for (index, template) in cases.iter().enumerate() {
        assert!(
            site.outcome(&format!("h{index}"))
                .expect_err(template)
                .contains("line break")
        );
    }
}

/// Writes an installation of confd with these settings, and a resource that ranges over `/up`.
fn write_installation(site: &Site, settings: &str) {
    site.shell("mkdir -p confd/conf.d/web confd/templates");
    site.write("confd/confd.toml", settings);
    site.write("confd/templates/t", "{{range getvs `/up/*`}}{{.}};{{end}}");
    let has_prefix = settings.to_lowercase().contains("prefix");
    let prefix = if has_prefix { "" } else { "/test" };
    let resource = format!(
        "[template]\nsrc = 't'\ndest = {:?}\nkeys = ['/up']\nprefix = '{prefix}'\nreload_cmd = 'true'",
        site.path("up")
    );
    site.write("confd/conf.d/web/up.toml", &resource);
}

#[test]
fn a_resource_gets_the_settings_of_its_installation() {
    let site = Site::new(&[]);
    let convert = |flags: &str| {
        site.shell(&format!(
            "cd confd/conf.d/web; etcdctl hook convert up.toml {flags}"
        ))
    };

    for (settings, flags, start, has_command) in [
        ("", "--api v2", "key: /test/up\n", true),
        ("Prefix = 'prod'", "--api v2", "key: /prod/up\n", true),
        (
            "prefix = '/prod'",
            "--api v2 --prefix /own",
            "key: /own/up\n",
            true,
        ),
        ("backend = 'etcdv3'", "", "api: v3\nkey: /test/up\n", true),
        ("backend = 'consul'", "--api v3", "api: v3\n", true),
        ("", "--api v2 --prefix /own", "key: /own/up\n", true),
        ("sync-only = true", "--api v2", "key: /test/up\n", false),
        ("sync_only = true", "--api v2", "key: /test/up\n", false),
    ] {
        write_installation(&site, settings);
        let ran = convert(flags);
        assert!(ran.code == Some(0) && ran.out.starts_with(start), "{ran:?}");
        assert_eq!(ran.out.contains("\ncommand:"), has_command, "{ran:?}");
    }

    // The fork has no `backend` in this file, and its backend `etcd` reads v3 keys.
    for (settings, error) in [
        ("", "--api v2 or --api v3"),
        ("backend = 'etcd'", "--api v2 or --api v3"),
        ("backend = 'consul'", "hooks read only etcd"),
        ("prefix = 1", "`prefix` must be a string"),
    ] {
        write_installation(&site, settings);
        for ran in [
            convert(""),
            site.shell("etcdctl hook convert confd --to new"),
        ] {
            assert!(ran.code == Some(1) && ran.out.is_empty(), "{ran:?}");
            assert!(ran.err.contains(error), "{ran:?}");
        }
    }
}

#[test]
fn two_prefixes_need_the_flag() {
    let site = Site::new(&[]);
    write_installation(&site, "backend = 'etcdv3'");
    site.write("confd/confd.toml", "backend = 'etcdv3'\nprefix = '/prod'");
    let convert = |flags: &str| {
        site.shell(&format!(
            "etcdctl hook convert confd/conf.d/web/up.toml {flags}"
        ))
    };

    let ran = convert("");
    assert!(
        ran.code == Some(1) && ran.err.contains("reads /prod/test;"),
        "{ran:?}"
    );

    for (prefix, drops_own) in [("/prod/test", false), ("/prod", true)] {
        let ran = convert(&format!("--prefix {prefix}"));
        let start = format!("api: v3\nkey: {prefix}/up\n");
        assert!(
            ran.code == Some(0) && ran.out.starts_with(&start),
            "{ran:?}"
        );
        assert_eq!(ran.err.contains("prefix /test"), drops_own, "{ran:?}");
    }
}

/// The expected texts are those of `abtreece/confd` at commit cbc0facf, which gives `[3 2 1]` for the last template.
#[test]
fn a_template_on_v3_keys_gives_the_bytes_of_the_fork_or_fails() {
    let site = Site::new(&[]);
    site.shell("for key in /a/both /a/both/kid /a/both/sub/x; do etcdctl v3 put $key v; done");
    let resource = format!(
        "template = {{src = 't', dest = {:?}, keys = ['/a']}}",
        site.path("h")
    );
    site.write("r.toml", &resource);
    let render = |template: &str| {
        site.write("t", template);
        site.ctl("hook convert --api v3 --templates . r.toml >hooks.d/h.yaml");
        site.shell("etcdctl hook run --once --dir hooks.d")
    };

    let ran = render("{{ls `/a/both`}}{{lsdir `/a/both`}}{{seq 1 3}}");
    assert!(ran.out.contains("+[both kid sub][sub][1 2 3]"), "{ran:?}");

    let ran = render("{{seq 3 1}}");
    assert!(
        ran.code == Some(1) && ran.err.contains("counts down"),
        "{ran:?}"
    );
}

#[test]
fn an_installation_becomes_hooks_with_their_connection() {
    let site = Site::new(&[("/prod/up/a", "1"), ("/prod/up/b", "2"), ("/up/c", "3")]);
    let member = site.0.scene.cluster.members[0].client;
    let settings = format!("prefix = '/prod'\nnodes = ['http://{member}']\nlog-level = 'info'");
    write_installation(&site, &settings);
    site.write(
        "confd/conf.d/broken.toml",
        "[template]\nsrc = 'none'\ndest = '/b'",
    );

    // A second run changes nothing.
    for path in ["confd", "confd/confd.toml", "confd/conf.d"] {
        let ran = site.shell(&format!("etcdctl hook convert {path} --api v2 --to new"));
        assert_eq!(ran.out, "new/client.conf\nnew/hooks.d/web-up.yaml\n");
        assert!(
            ran.err.contains("`log-level` has no counterpart"),
            "{ran:?}"
        );
        assert!(
            ran.code == Some(1) && ran.err.ends_with("by hand: broken.toml\n"),
            "{ran:?}"
        );
    }

    let ran = site.shell("cd confd/conf.d; etcdctl hook convert . --api v2 --to ../../new");
    assert!(ran.out.ends_with("new/hooks.d/web-up.yaml\n"), "{ran:?}");

    let preview = "hook run --once --dir new/hooks.d --state-dir state";
    let ran = site.shell(&format!("\"$0\" --config new/client.conf {preview}"));
    assert!(ran.out.contains("\n+1;2;\n"), "{ran:?}");
}

#[test]
fn a_conversion_replaces_no_file_and_redirects_no_other_hook() {
    let site = Site::new(&[]);
    write_installation(
        &site,
        "basic_auth = true\nusername = 'u'\npassword = 'secret'",
    );
    let list = || site.shell("find new -type f | sort | xargs").out;

    for existing in ["hooks.d/web-up.yaml", "client.conf", "hooks.d/other.yaml"] {
        site.shell(&format!(
            "rm -rf new; mkdir -p new/hooks.d; touch new/{existing}"
        ));
        let ran = site.shell("etcdctl hook convert confd --api v2 --to new");
        assert!(ran.code == Some(1) && ran.err.contains(existing), "{ran:?}");
        assert_eq!(list(), format!("new/{existing}\n"));
    }

    site.ctl("hook convert confd --api v2 --to new --hooks-only");
    assert_eq!(list(), "new/hooks.d/other.yaml new/hooks.d/web-up.yaml\n");

    site.ctl("hook convert confd --api v2 --to empty");
    let password = site.shell("stat -c %a empty/client.password; grep -r secret empty");
    assert_eq!(password.out, "600\nempty/client.password:secret\n");
}
