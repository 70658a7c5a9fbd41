//! A site from its plan to a failed change, which `.ci/run test-site` runs. `tests/fleet/` has the other cases, which need root.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;
use oxetcd_testing::process::isolated;

use crate::cluster::Cluster;
use crate::etcdctl::expect;
use crate::exec_watch::{Watcher, lines};
use crate::fleet::write_private;
use crate::user_files::{ETCDCTL, run};
use crate::wait::wait;

/// The exit status of an `apply` whose change has failed on a host.
const FAILED: i32 = 5;

/// The exit status of a `plan` that has changes.
const NOT_EMPTY: i32 = 6;

const SITE: &str = "
name: production
members: {m0: 'ADDRESS'}
groups:
  web: {hosts: [w1], services: [web]}
";

/// A service without a unit, whose check logs each version of its file and rejects one.
const SERVICE: &str = "
check: cat HOST/web.conf >>HOST/checked; grep -qv broken HOST/web.conf
healthy-for: 0
";

/// A site's directory, and the home directory of its administrator.
struct Checkout {
    path: PathBuf,
    home: PathBuf,
}

impl Checkout {
    fn write(&self, name: &str, text: &str) {
        let path = self.path.join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(path, text).expect("written");
    }

    /// Runs `etcdctl` in the checkout, and returns its exit status and its output.
    fn attempt(&self, line: &str) -> (i32, String) {
        // A new session has no terminal, on which `apply` would ask for a confirmation.
        run(isolated("setsid")
            .args(["--wait", ETCDCTL])
            .args(line.split_whitespace())
            .current_dir(&self.path)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").expect("a PATH"))
            .env("HOME", &self.home)
            .env("ETCDCTL_CONFIG", "/dev/null"))
    }

    /// Runs `etcdctl`, checks its exit status, and returns its output.
    #[track_caller]
    fn ctl(&self, line: &str, expected_status: i32) -> String {
        let (status, output) = self.attempt(line);
        assert_eq!(status, expected_status, "{line}:\n{output}");
        output
    }
}

fn make_private_folder(path: PathBuf) -> PathBuf {
    let made = fs::DirBuilder::new().mode(0o700).create(&path);
    made.expect("a folder");
    path
}

/// Starts a member with managed TLS, and logs in to a site whose service does not exist yet.
fn start_site() -> (Cluster, Checkout) {
    let mut cluster = Cluster::prepare(1, &["-tls=managed"]);
    let secret = cluster.directory().join("secret");
    write_private(&secret, &expect(&[], "secret new", 0, ""));
    cluster.members[0].add_argument(&format!("-peer-secret-file={}", secret.display()));
    cluster.members[0].start();

    let [path, home] =
        ["checkout", "home"].map(|name| make_private_folder(cluster.directory().join(name)));
    let checkout = Checkout { path, home };
    let address = cluster.members[0].client.to_string();
    checkout.write("site.yaml", &SITE.replace("ADDRESS", &address));
    let login = format!("site login --name admin --secret-file {}", secret.display());
    checkout.ctl(&login, 0);
    (cluster, checkout)
}

/// Starts the worker `w1` and its hook service, which opts in to the site and keeps its state in `host`.
fn start_host(cluster: &Cluster, host: &Path) -> (Cluster, Watcher) {
    let [token, socket] = ["token", "socket"].map(|name| host.join(name));
    let secret = cluster.directory().join("secret");
    let line = format!(
        "token new --role production.host --secret-file {}",
        secret.display()
    );
    let printed = expect(&[], &line, 0, "");
    write_private(&token, printed.lines().next().expect("a token"));

    let mut worker = Cluster::prepare(
        1,
        &[
            "-proxy=on",
            "-name=w1",
            &format!("-peers={}", cluster.members[0].peer),
            &format!("-join-token-file={}", token.display()),
            &format!("-unix-socket={}", socket.display()),
        ],
    );
    if geteuid().is_root() {
        worker.members[0].start();
    } else {
        // Only root may run a site's services. In a user namespace, the worker sees the user of this test as root.
        let probe = isolated("unshare")
            .args(["--map-root-user", "true"])
            .status();
        assert!(
            probe.is_ok_and(|status| status.success()),
            "this test needs root or user namespaces; on Ubuntu, set the sysctl kernel.apparmor_restrict_unprivileged_userns to 0"
        );
        worker.members[0].start_under(&["unshare", "--map-root-user"]);
    }
    worker.wait_for(0, |worker| {
        worker
            .get("/health")
            .is_ok_and(|response| response.status == 200)
    });

    let hooks = make_private_folder(host.join("hooks.d"));
    write_private(&hooks.join("hooks-from"), "site: production\n");
    let endpoint = format!("unix://{}", socket.display());
    let arguments = ["hook", "run", "--all", "--dir=hooks.d", "--state-dir=state"];
    let service = Watcher::start_at(host, &endpoint, &arguments, &[]);
    (worker, service)
}

#[test]
#[ignore = "needs root or user namespaces"]
fn a_site_is_planned_and_applied_and_a_bad_change_is_undone() {
    let (cluster, checkout) = start_site();
    let host = make_private_folder(cluster.directory().join("host"));
    let (_worker, service) = start_host(&cluster, &host);
    let file = host.join("web.conf");

    let template = format!("services/web/files{}.j2", file.display());
    checkout.write(&template, "{{ greeting }} from {{ inventory_hostname }}\n");
    checkout.write("group_vars/web.yml", "greeting: hello\n");
    let settings = SERVICE.replace("HOST", &host.to_string_lossy());
    checkout.write("services/web/service.yaml", &settings);
    let has_joined = || !checkout.attempt("plan .").1.contains("has not joined");
    wait(has_joined, || service.said());

    let plan = checkout.ctl("plan .", NOT_EMPTY);
    assert!(plan.contains("+hello from w1"), "{plan}");
    assert!(!file.exists());

    checkout.ctl("apply .", 0);
    assert_eq!(lines(&file), ["hello from w1"]);
    checkout.ctl("plan .", 0);

    checkout.write("group_vars/web.yml", "greeting: broken\n");
    let failure = checkout.ctl("apply .", FAILED);
    assert!(failure.contains("web (site production): w1: "), "{failure}");
    assert!(failure.contains("was undone"), "{failure}");
    assert!(lines(&host.join("checked")).contains(&"broken from w1".to_owned()));
    assert_eq!(lines(&file), ["hello from w1"]);

    // The cluster has the good value again.
    checkout.write("group_vars/web.yml", "greeting: hello\n");
    checkout.ctl("plan .", 0);
}
