//! Certificates as OpenSSL makes them.

use std::fs;

use oxetcd_system::config::TlsFiles;
use oxetcd_system::net::tls::Acceptor;
use oxetcd_testing::process::isolated;

use crate::cluster::Cluster;
use crate::user_files::{ETCD, ETCDCTL, run, variants};

/// Shell functions that write NAME.crt and NAME.key: `own NAME OPTION...` signs itself, and
/// `issue NAME EXTENSIONS OPTION...` is signed by ca.crt.
const FUNCTIONS: &str = r#"
san=subjectAltName=IP:127.0.0.1 key='ec -pkeyopt ec_paramgen_curve:P-256'
own() { n=$1; shift; openssl req -x509 -newkey $key -nodes -subj /CN=$n -keyout $n.key -out $n.crt "$@" 2>log; }
issue() {
  n=$1; printf "$2" >ext; shift 2
  openssl req -newkey $key -nodes -subj /CN=$n -keyout $n.key 2>log |
    openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -extfile ext -out $n.crt "$@" 2>log
}
"#;

/// A version 1 certificate, which newer versions of `openssl x509` no longer make.
const VERSION_1: &str = include_str!("../data/certificates/version-1.crt");

/// Runs a script in the directory of a cluster.
pub fn shell(cluster: &Cluster, script: &str) -> (i32, String) {
    run(isolated("sh")
        .args(["-ec", &format!("{FUNCTIONS}{script}")])
        .envs([("daemon", ETCD), ("ctl", ETCDCTL)])
        .env("url", format!("https://{}", cluster.members[0].client))
        .current_dir(cluster.directory()))
}

fn expect(cluster: &Cluster, script: &str, status: i32, message: &str) {
    let (actual, text) = shell(cluster, script);
    assert!(
        actual == status && text.contains(message),
        "{script}: {actual} {text}"
    );
    assert!(
        !text.contains("Other(") && !text.contains("Context"),
        "{text}"
    );
}

/// Starts all members with a certificate, a key and a CA file on both ports.
pub fn start(cluster: &mut Cluster, files: [&str; 3]) {
    let directory = cluster.directory().to_owned();
    for member in &mut cluster.members {
        for (option, file) in ["cert", "key", "ca"].into_iter().zip(files) {
            for port in ["", "peer-"] {
                member.add_argument(&format!(
                    "-{port}{option}-file={}",
                    directory.join(file).display()
                ));
            }
        }
        member.start();
    }
    let [cert, key, ca] = files;
    for (number, member) in cluster.members.iter().enumerate() {
        let flags = format!(
            "-C https://{} --no-sync --cert-file {cert} --key-file {key} --ca-file {ca}",
            member.client
        );
        cluster.wait_for(number, |_| {
            shell(cluster, &format!("$ctl {flags} set /a 1")).0 == 0
        });
    }
}

#[test]
fn a_self_signed_certificate_is_its_own_ca() {
    let mut cluster = Cluster::prepare(2, &[]);
    let script = "own a -addext $san; own server -addext extendedKeyUsage=serverAuth; cat a.crt server.crt >ca.crt
                  mkdir twin; cd twin; own a -addext $san";
    expect(&cluster, script, 0, "");
    start(&mut cluster, ["a.crt", "a.key", "ca.crt"]);
    let client = |name: &str| {
        format!("$ctl -C $url --ca-file a.crt --cert-file {name}.crt --key-file {name}.key ls")
    };
    expect(&cluster, &client("twin/a"), 3, "must be signed by a CA");
    expect(&cluster, &client("server"), 3, "clientAuth");
    expect(
        &cluster,
        "$ctl -C $url --ca-file twin/a.crt ls",
        3,
        "unknown CA",
    );
    let by_name = "$ctl -C https://localhost:${url##*:} --ca-file a.crt ls";
    expect(
        &cluster,
        by_name,
        3,
        "localhost is not among its subject alternative names [127.0.0.1]",
    );
}

#[test]
fn a_self_signed_certificate_expires() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("all.pem");
    for (year, is_trusted) in [(2020, false), (2999, true)] {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let certificate = params.self_signed(&key).expect("signed");
        fs::write(&path, certificate.pem() + &key.serialize_pem()).expect("written");
        let port = Acceptor::open(TlsFiles {
            cert: path.clone(),
            key: path.clone(),
            ca: Some(path.clone()),
        });
        assert_eq!(
            port.expect("usable")
                .is_trusted(&[certificate.der().clone()]),
            is_trusted
        );
    }
}

#[test]
fn the_check_names_the_property_and_a_command() {
    let cluster = Cluster::prepare(1, &[]);
    fs::write(cluster.directory().join("v1.crt"), VERSION_1).expect("written");
    let check = "$daemon -check -peer-cert-file a.crt -peer-key-file a.key -peer-ca-file ca.crt";
    assert_eq!(
        shell(&cluster, &format!("own ca; issue a $san; {check}")).0,
        0
    );
    for (script, property) in [
        ("cp v1.crt a.crt", "version 1"),
        ("issue a $san -sha1", "SHA-1"),
        ("issue a $san -sha512", "ECDSA with SHA-512"),
        (r#"issue a "$san\nbasicConstraints=CA:true""#, "CA:TRUE"),
        (
            r#"issue a "$san\nextendedKeyUsage=serverAuth""#,
            "lacks clientAuth",
        ),
        (
            r#"issue a "$san\nextendedKeyUsage=clientAuth""#,
            "lacks serverAuth",
        ),
        (
            "issue a keyUsage=digitalSignature",
            "no subject alternative names",
        ),
        ("issue a subjectAltName=DNS:b", "127.0.0.1 is not among"),
        ("key=rsa:1024; issue a $san", "a.key: the key's type"),
        ("key=${key%256}521; issue a $san", "a.key: the key's type"),
        (
            "(key=${key%256}521; own ca); issue a $san",
            "ca.crt: the key's type",
        ),
    ] {
        expect(&cluster, &format!("{script}; {check}"), 78, property);
        expect(&cluster, check, 78, "with: openssl ");
    }
    expect(
        &cluster,
        &format!("own ca; issue a $san; own ca; {check}"),
        78,
        "unknown CA",
    );
}

#[test]
fn both_sides_say_why_a_client_certificate_is_rejected() {
    let mut cluster = Cluster::prepare(1, &[]);
    expect(&cluster, "own ca; issue a $san", 0, "");
    start(&mut cluster, ["a.crt", "a.key", "ca.crt"]);
    for (script, property) in [
        (
            "issue c extendedKeyUsage=serverAuth",
            "clientAuth (for a client)",
        ),
        ("issue c $san -sha512", "SHA-512"),
        ("issue c basicConstraints=CA:true", "CA:TRUE"),
    ] {
        let script = format!(
            "{script}; $ctl -C $url --ca-file ca.crt --cert-file c.crt --key-file c.key ls"
        );
        expect(&cluster, &script, 3, property);
    }
    cluster.wait_for(0, |member| {
        member.log().contains("extended key usage lacks")
    });
}

#[test]
fn pem_reads_the_same_however_it_is_saved() {
    let cluster = Cluster::prepare(1, &[]);
    let (_, clean) = shell(
        &cluster,
        "own ca; issue a $san -days 99; cat a.crt a.key ca.crt",
    );
    let edited = [
        clean.replace("-----BEGIN", "\u{feff}-----BEGIN"),
        clean.replace("\n-----BEGIN", "-----BEGIN"),
        clean.replace('\n', " # note\n  "),
    ];
    for variant in variants(&clean)
        .into_iter()
        .chain(edited.map(String::into_bytes))
    {
        fs::write(cluster.directory().join("f"), variant).expect("written");
        let check = "$daemon -check -peer-cert-file f -peer-key-file f -peer-ca-file f";
        assert_eq!(shell(&cluster, check), (0, String::new()));
    }
}

#[test]
fn the_file_for_browsers_opens_the_console() {
    let mut cluster = Cluster::prepare(1, &[]);
    let init = "$ctl tls init . --hosts n1=127.0.0.1";
    expect(
        &cluster,
        &format!("{init} --browser; stat -c %a client/etcd.p12"),
        0,
        "etcd.p12\n600",
    );
    expect(
        &cluster,
        &format!("{init} --renew"),
        0,
        "renewed ./client/etcd.p12",
    );
    start(&mut cluster, ["n1/etcd.cert", "n1/etcd.key", "ca.crt"]);
    let curl = "curl -sS --noproxy '*' --cacert ca.crt --cert-type P12 --cert client/etcd.p12:$(cat client/etcd.p12.password)";
    expect(&cluster, &format!("{curl} $url/mod/dashboard/"), 0, "<html");
}

#[test]
fn a_common_name_with_a_colon_can_have_a_user() {
    let mut cluster = Cluster::prepare(1, &[]);
    expect(
        &cluster,
        "own ca; issue a $san; issue system:node $san",
        0,
        "",
    );
    start(&mut cluster, ["a.crt", "a.key", "ca.crt"]);
    let node =
        "$ctl -C $url --ca-file ca.crt --cert-file system:node.crt --key-file system:node.key";
    cluster.wait_for(0, |_| {
        shell(
            &cluster,
            &format!("{node} user add --no-password system:node"),
        )
        .0 == 0
    });
    for command in [
        "user grant system:node --roles root",
        "user add root --no-password",
        "auth enable",
        "user list",
    ] {
        expect(&cluster, &format!("{node} {command}"), 0, "");
    }
    assert_ne!(
        shell(
            &cluster,
            &format!("{} user list", node.replace("system:node", "a"))
        )
        .0,
        0
    );
}
