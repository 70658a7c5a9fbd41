//! Hooks read their credentials again.

use std::fs;

use oxetcd_testing::authority::Authority;

use super::Watcher;
use super::site::Site;
use crate::cluster::Cluster;
use crate::etcdctl::lock_down;

#[test]
fn the_password_and_the_user_are_read_after_a_refusal_and_on_reload() {
    for api in ["v2", "v3"] {
        let site = Site::new(&[]);
        let put = site.add_both(api);
        for name in ["one", "two"] {
            site.ctl(&format!(
                "user add {name}:pw && etcdctl user grant {name} --roles root"
            ));
        }
        lock_down(site.0.scene.cluster.members[0].client);
        site.write("password", "pw\n");
        site.write(
            "client.conf",
            "username = 'one'\npassword_file = 'password'\n",
        );
        let watcher = site.start_with("--config client.conf");
        site.wait_for_status("2 up to date");
        let ran = site.shell("echo new | etcdctl -u root:pw user passwd one");
        assert_eq!(ran.code, Some(0), "{ran:?}");
        site.wait_for_status("2 waiting for the cluster");
        site.ctl(&format!("-u root:pw {put} /a/k 1"));
        site.write("password", "new\nsecond line\n");
        watcher.wait_until_said("credentials not reloaded: password:2");
        site.write("password", "new\n");
        site.wait_for("all", "k1.");
        site.wait_for_log(&["set /a/k 1"]);
        site.wait_for_status("2 up to date");

        site.write("other", "pw\n");
        site.write("client.conf", "username = 'two'\npassword_file = 'other'\n");
        let reloads = || watcher.said().matches("credentials reloaded").count();
        let before = reloads();
        watcher.signal("-HUP");
        super::wait(|| reloads() > before, || watcher.said());
        site.ctl("-u root:pw user remove one");
        site.ctl(&format!("-u root:pw {put} /a/k 2"));
        site.wait_for("all", "k2.");
        site.wait_for_log(&["set /a/k 1", "set /a/k 2"]);
    }
}

#[test]
fn a_certificate_is_read_after_a_refusal() {
    let (site, mut cluster) = (Site::new(&[]), Cluster::prepare(1, &[]));
    site.add_both("v2");
    let [right, wrong] =
        ["right", "wrong"].map(|name| Authority::new(&cluster.directory().join(name)));
    let (cert, key) = right.sign("m0");
    for (name, path) in [("cert", cert), ("key", key), ("ca", right.certificate())] {
        cluster.members[0].add_argument(&format!("--{name}-file={}", path.display()));
    }
    cluster.members[0].start();
    let install = |authority: &Authority| {
        let (cert, key) = authority.sign("hook");
        for (from, to) in [(cert, "cert"), (key, "key"), (right.certificate(), "ca")] {
            fs::copy(from, site.path(to)).expect("copied");
        }
    };
    install(&wrong);
    let url = format!("https://{}", cluster.members[0].client);
    let line = format!(
        "hook run --all --dir hooks.d --state-dir state -C {url} --ca-file ca --cert-file cert --key-file key"
    );
    let _watcher = Watcher::start(&site.path(""), &[], &line.split(' ').collect::<Vec<_>>());
    site.wait_for_status("2 waiting for the cluster (");
    install(&right);
    site.wait_for_status("2 up to date");
}
