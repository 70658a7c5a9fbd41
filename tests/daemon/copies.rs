//! Exports, imports and backups are exact or say what they lack, and harm no other copy.

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, TIMEOUT};
use crate::http::request;

/// Runs a script in the cluster's folder, with `ctl` as etcdctl. Returns its stdout and stderr.
pub fn succeed(cluster: &Cluster, script: &str) -> String {
    let (etcdctl, member) = (env!("CARGO_BIN_EXE_etcdctl"), cluster.members[0].client);
    let script =
        format!("exec 2>&1; umask 022; ctl() {{ '{etcdctl}' -C {member} \"$@\"; }}; {script}");
    let output = isolated("sh")
        .args(["-ec", &script])
        .current_dir(cluster.directory())
        .output()
        .expect("sh");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{script}\n{text}");
    text
}

#[test]
fn a_copy_is_private_and_replaced_atomically() {
    let cluster = Cluster::start(1);
    succeed(&cluster, "seq 5000 | ctl set /large");
    for save in ["ctl export", "ctl snapshot save"] {
        let script = format!(
            "rm -rf out; mkdir out; cd out; echo other >other; ln -s other copy.partial; touch copy
             {save} copy; cp copy good
             if (trap '' XFSZ; ulimit -f 4; {save} copy); then exit 1; fi
             cmp copy good; ln -s copy link; {save} link; test -L link
             echo $(stat -c %a copy) $(cat other) $(ls -A)"
        );
        let output = succeed(&cluster, &script);
        assert!(
            output.ends_with("600 other copy copy.partial good link other\n"),
            "{output}"
        );
    }
    succeed(&cluster, "ctl export /dev/stdout | grep /large");
}

#[test]
fn keep_removes_only_generated_names() {
    // The backup of 2099 was made while the clock was wrong.
    let script = "mkdir out; cd out
        touch -d 2001-01-01 etcd-before-upgrade.snap etcd-1.snap etcd-20990101T000000Z.snap .oxetcd-dead.partial
        touch etcd-20020101T000000Z.snap .oxetcd-live.partial
        ctl snapshot save .; ctl snapshot save --keep 3 .
        rm etcd-before-upgrade.snap etcd-1.snap etcd-20020101T000000Z.snap .oxetcd-live.partial
        test ! -e etcd-20990101T000000Z.snap; test $(ls -A | wc -l) = 2";
    succeed(&Cluster::start(1), script);
}

#[test]
fn an_export_says_what_it_lacks() {
    let cluster = Cluster::start(1);
    let output = succeed(&cluster, "ctl set /app/a 1; ctl export good");
    assert!(!output.contains("warning"), "{output}");
    succeed(
        &cluster,
        "ctl user add root:pw; ctl auth enable
         for path in / /app '/app/*'; do ctl -u root:pw role grant guest --path \"$path\" --read; done",
    );
    let output = succeed(
        &cluster,
        "ctl export good || test $? = 4; grep /formed good",
    );
    assert!(output.contains("would be incomplete"), "{output}");
    succeed(&cluster, "ctl export --prefix /app | grep /app/a");
    for copy in ["export", "snapshot save all; ctl -u root:pw import all"] {
        let output = succeed(&cluster, &format!("ctl -u root:pw {copy}"));
        assert!(output.contains("warning: users, roles"), "{output}");
    }
}

#[test]
fn an_import_restores_bytes_and_directories() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    member
        .put("/v2/keys/binary", "value=%FF%00%FE")
        .expect("set");
    succeed(
        &cluster,
        "ctl mkdir /empty; ctl mkdir /lasting; ctl snapshot save all
         ctl rm /binary; ctl rmdir /empty; ctl set /empty key; ctl import all",
    );
    let node = |path| member.get(path).expect("a response").json()["node"].take();
    assert_eq!(node("/v2/keys/empty")["dir"], true);
    let swapped = member.put("/v2/keys/binary?prevValue=%FF%00%FE", "value=x");
    assert_eq!(swapped.expect("a response").status, 200);
}

#[test]
fn permanent_keys_are_not_imported_below_a_directory_with_a_ttl() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    succeed(
        &cluster,
        "ctl set /other 1; ctl set /app/db/deep/key 1; ctl export all; ctl rm /other
         ctl rm --recursive /app; ctl mkdir /app/db --ttl 500
         for prefix in / /app/db/deep; do ctl import all --prefix $prefix && exit 1; test $? = 4; done",
    );
    assert!(!member.has("/other") && !member.has("/app/db/deep/key"));

    succeed(
        &cluster,
        "ctl import all --prefix /other; ctl rm --recursive /app/db; ctl import all",
    );
    assert!(member.has("/other") && member.has("/app/db/deep/key"));
}

#[test]
fn keys_of_an_expired_directory_are_not_imported() {
    let script = r#"ctl mkdir /lease --ttl 500; ctl set /lease/a/b 1
        ctl export | sed 's/"exported":"..../"exported":"2000/' | iconv -t UTF-16 >old
        ctl rm --recursive /lease; ctl import old; ctl ls"#;
    let output = succeed(&Cluster::start(1), script);
    assert!(
        output.ends_with("imported 1 of 3, expired since the export: 2\n/formed\n"),
        "{output}"
    );
}

#[test]
fn an_imported_queue_continues_in_order() {
    let cluster = Cluster::start(1);
    let output = succeed(
        &cluster,
        "ctl set /q/00000000000000010126 old; ctl export all; ctl rm --recursive /q; ctl import all",
    );
    assert!(!output.contains("warning"), "{output}");
    let posted = request(
        cluster.members[0].client,
        "POST",
        "/v2/keys/q",
        "value=new",
        TIMEOUT,
    );
    assert_eq!(
        posted.expect("a response").json()["node"]["key"],
        "/q/00000000000000010127"
    );
}

#[test]
fn an_output_replaces_any_file_but_a_credential() {
    let script = "mkdir state; umask 077; ctl secret new >secret; ctl token new --role r --secret-file secret >token
        ctl tls init tls --hosts a; ctl set /app/certificate <tls/ca.crt
        { echo 'Bag Attributes'; cat tls/ca.key; } >unpacked.pem
        credentials='secret token tls/ca.key tls/ca.crt unpacked.pem'; cat $credentials >before
        for save in 'snapshot save' 'v3 snapshot save' export 'export --format keys --prefix /app' debug \
            'hook metrics --state-dir state'; do
            for file in $credentials; do if ctl $save $file; then exit 1; fi; done
            echo old >other; ctl $save other; if grep -qx old other; then exit 1; fi; ctl $save other
        done
        cat $credentials | cmp - before";
    let output = succeed(&Cluster::start(1), script);
    assert_eq!(
        output.matches("which would be lost").count(),
        30,
        "{output}"
    );
}

#[test]
fn an_export_keeps_bytes_that_are_not_text() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let values = [
        ("genuine", "%EF%BF%BD"),
        ("latin1", "caf%E9"),
        ("text", "caf%C3%A9"),
    ];
    for (name, value) in values {
        member.set(&format!("/app/{name}"), value);
    }
    let fixture = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/data/exports/keys-3.json"
    );
    let script = format!(
        "ctl export --prefix /app new; ctl export --prefix /app/latin1 one; cp {fixture} recorded
         grep -F etcd-keys/3 new; sed 1d new >nodes; sed 1d recorded | cmp - nodes; grep -F Y2Fm6Q== one
         ctl export --prefix /app/genuine | grep -F etcd-v2-tree/1"
    );
    let output = succeed(&cluster, &script);
    assert!(!output.contains("warning"), "{output}");

    for file in ["new", "recorded"] {
        succeed(
            &cluster,
            &format!("ctl rm --recursive /app; ctl import {file}"),
        );
        for (name, value) in values {
            let swapped = member.put(&format!("/v2/keys/app/{name}?prevValue={value}"), "value=x");
            assert_eq!(swapped.expect("a response").status, 200, "{name} of {file}");
        }
    }
}

#[test]
fn keys_below_a_prefix_expire_like_their_directory() {
    let cluster = Cluster::start(1);
    succeed(
        &cluster,
        "ctl mkdir /lease --ttl 500; ctl set /lease/a/b 1; ctl export all
         ctl rm --recursive /lease; ctl import --prefix /lease/a all",
    );
    let response = cluster.members[0].get("/v2/keys/lease/a/b");
    let ttl = response.expect("a response").json()["node"]["ttl"].as_i64();
    assert!(matches!(ttl, Some(400..=500)), "{ttl:?}");
}

#[test]
fn backups_of_a_new_cluster_remove_none_of_the_previous_one() {
    let mut cluster = Cluster::start(1);
    let save_three = "for run in 1 2 3; do ctl snapshot save --keep 2 out; done";
    succeed(
        &cluster,
        &format!("mkdir out; {save_three}; cp -r out first; test $(ls out | wc -l) = 2"),
    );

    // The second cluster is empty, and the third is restored from the first.
    let restore = "ctl snapshot restore first/$(ls first | head -n 1) --data-dir m0.etcd --name m0";
    for (prepare, count) in [("true", 4), (restore, 6)] {
        cluster.members[0].kill();
        succeed(&cluster, &format!("rm -r m0.etcd; {prepare}"));
        cluster.members[0].start();
        cluster.wait_for_size(0, 1);
        let script = format!(
            "{save_three}; test $(ls out | wc -l) = {count}; for file in $(ls first); do cmp first/$file out/$file; done"
        );
        let output = succeed(&cluster, &script);
        let note = format!("kept {} backups of another cluster", count - 2);
        assert!(output.contains(&note), "{output}");
    }
}

#[test]
fn keep_is_refused_without_a_directory() {
    let script = "ctl snapshot save --keep 14 missing || test $? = 1; test ! -e missing";
    let output = succeed(&Cluster::start(1), script);
    assert!(output.contains("--keep needs a directory"), "{output}");
}

#[test]
fn deep_or_endless_input_is_refused_within_a_gigabyte() {
    let cluster = Cluster::start(1);
    let head = r#"{"format":"etcd-keys/2","server":"","exported":"2027-01-01T00:00:00Z","etcdIndex":1,"prefix":"/","#;
    let v3 = r#""v3":{"revision":1,"exported":"2027-01-01T00:00:00Z","leases":[],"keys":"#;
    let deep = format!("/deep{}", "/a".repeat(100_000));
    let numbers = "0,".repeat(20_000_000);
    for (name, nodes, keys) in [
        (
            "v3",
            String::new(),
            format!(r#"{{"key":"{deep}","value":""}}"#),
        ),
        (
            "v2",
            format!(r#"{{"key":"/deep","ttl":9000000000}},{{"key":"{deep}","value":""}}"#),
            String::new(),
        ),
        (
            "list",
            String::new(),
            format!(r#"{{"key":"k","value":[{numbers}0]}}"#),
        ),
    ] {
        let text = format!(r#"{head}"nodes":[{nodes}],{v3}[{keys}]}}}}"#);
        std::fs::write(cluster.directory().join(name), text).expect("written");
    }
    succeed(&cluster, "ctl import v3");

    for (command, message) in [
        ("ctl export --format keys /deep", "limit of 128 levels"),
        ("ctl import v2", "limit of 16 KiB"),
        ("ctl import list", "expected a string"),
        ("truncate -s 3G huge; ctl import huge", "325 MiB"),
        ("ctl import /dev/zero", "325 MiB"),
        (
            "ctl snapshot restore huge --data-dir new",
            "not a snapshot file",
        ),
    ] {
        let script = format!(
            "ulimit -v 1000000; status=0; {command} || status=$?; test $status = 1 -o $status = 4"
        );
        let output = succeed(&cluster, &script);
        assert!(
            output.contains(message) && output.len() < 1000,
            "{command}: {output}"
        );
    }
}

#[test]
#[ignore = "needs root for a network namespace"]
fn protected_keys_are_not_imported_into_an_open_cluster() {
    crate::static_lists::in_namespace(|| {
        let protected = Cluster::start(1);
        succeed(
            &protected,
            "ctl set /secret 1; ctl export earlier; ctl user add root:pw; ctl auth enable
             ctl -u root:pw snapshot save backup; ctl -u root:pw export tree",
        );
        let mut open = Cluster::prepare(1, &[]);
        let member = &mut open.members[0];
        member.move_to(([192, 0, 2, 1], member.client.port()).into(), member.peer);
        member.start();
        open.wait_for_size(0, 1);

        let import = format!("ctl import {}", protected.directory().display());
        for file in ["backup", "tree"] {
            let output = succeed(&open, &format!("{import}/{file} || test $? = 4"));
            assert!(
                output.contains("nothing was imported") && !open.members[0].has("/secret"),
                "{output}"
            );
            succeed(
                &open,
                &format!("{import}/{file} --allow-open; ctl rm /secret"),
            );
        }
        succeed(&open, &format!("{import}/earlier; ctl get /secret"));

        succeed(
            &open,
            r#"echo '{"secret": true, "keys": {"/new": {"a": "1"}}}' >keys.json
            for write in 'set --secret /new/a' 'v3 put --secret /new/a' 'apply keys.json'; do
                echo password | ctl $write && exit 1; test $? = 4
            done
            test -z "$(ctl v3 get /new/a)""#,
        );
        assert!(!open.members[0].has("/new/a"));
        succeed(
            &open,
            "ctl apply keys.json --allow-open; echo password | ctl set --secret /new/b --allow-open",
        );
        assert!(open.members[0].has("/new/a") && open.members[0].has("/new/b"));
    });
}

#[test]
fn a_redirected_copy_is_private() {
    let script = "ctl set /app/a 1
        for save in export 'export /dev/stdout' 'export --format keys /app' 'snapshot save -' 'v3 snapshot save -'; do
            rm -f copy; ctl $save >copy; test -s copy; test $(stat -c %a copy) = 600
        done";
    succeed(&Cluster::start(1), script);
}

#[test]
fn a_copy_does_not_replace_the_only_one_with_the_keys() {
    let (old, new) = (Cluster::start(1), Cluster::start(1));
    let script = "ctl set /a 1; ctl snapshot save backup; ctl export tree; cat backup tree >before
        cp backup own.snap; cp tree own.json
        if ctl export backup; then exit 1; fi
        if ctl snapshot save tree; then exit 1; fi
        printf 'keys:\\n  /app: {a: 1}\\n' >keys.yaml; if ctl snapshot save keys.yaml; then exit 1; fi
        ctl rm /a; ctl rm /formed; ctl snapshot save own.snap; ctl export own.json";
    let output = succeed(&old, script);
    assert!(
        output.contains("the file is a backup") && output.contains("the file is an export"),
        "{output}"
    );

    let script = format!(
        "cd '{}'; ctl rm /formed
         for save in 'snapshot save backup' 'v3 snapshot save backup' 'export tree'; do
             if ctl $save; then exit 1; fi
         done
         cat backup tree | cmp - before
         ctl snapshot save own.snap; ctl export own.json
         ctl set /b 1; ctl snapshot save backup; ctl export tree",
        old.directory().display()
    );
    let output = succeed(&new, &script);
    let refusals = output.matches("keys of another cluster");
    assert_eq!(refusals.count(), 3, "{output}");
}

#[test]
fn an_export_and_a_backup_keep_the_marks_of_secrets() {
    let source = Cluster::start(1);
    let script = r"echo hunter2 | ctl set --secret /app/password; ctl set /app/port 80; ctl set /open/a 1
        echo hunter3 | ctl v3 put --secret /three/password
        printf 'secret: true\nkeys:\n  /vault:\n    a: hunter4\n' >vault.yaml; ctl apply vault.yaml
        for prefix in /app /three /vault; do ctl export --format keys $prefix | grep -x 'secret: true'; done
        ctl export --format keys /app >app.yaml; grep hunter2 app.yaml; ctl diff app.yaml
        ctl export --format keys /open >open.yaml; if grep secret open.yaml; then exit 1; fi
        ctl export tree; grep hunter2 tree; ctl snapshot save backup";
    succeed(&source, script);

    for (setup, file) in [
        ("true", "tree"),
        ("ctl set /vault/other 1", "tree"),
        ("true", "backup"),
    ] {
        let script = format!(
            "{setup}; ctl import '{0}/{file}'; ctl import '{0}/{file}'; ctl ls --recursive --values /
             ctl export --format keys /three | grep -x 'secret: true'
             ctl get /app/password | grep -q hunter2; ctl ls --values /app | grep 'port.*80'",
            source.directory().display()
        );
        let output = succeed(&Cluster::start(1), &script);
        assert!(
            !output.contains("hunter") && !output.contains("warning"),
            "{output}"
        );
    }
}
