//! Callers with public addresses. Each test has a network namespace of its own, with no route to the outside.

use crate::networks::run_in_namespace;

/// Gives the namespace a host's addresses, and those of its callers.
///
/// `expect STATUS CALLER URL [OPTION...]` checks the status of a request from the address `CALLER`, and `await` waits for it.
const SETUP: &str = r#"
set -f
export ETCDCTL_PEERS=127.0.0.1:4001
for address in 10.0.0.5 203.0.113.5 10.0.0.9 172.17.0.2 192.168.0.9 100.64.0.9 203.0.113.9 198.51.100.9 fd00::9 2001:db8::5 2001:db8::9; do
    ip address add $address dev lo $([[ $address != *:* ]] || echo nodad)
done
ask() { curl -gs -o body -w '%{http_code}' --interface "$@"; }
expect() { [ "$(ask "${@:2}")" = "$1" ] || { echo "expected $*, but got $(cat body)"; false; }; }
await() { for _ in $(seq 300); do expect "$@" >/dev/null && return; sleep 0.1; done; expect "$@"; }
member="$daemon -name a -addr 10.0.0.5:4001 -peer-addr 10.0.0.5:7001"
worker="$daemon -name w -proxy on -peers 10.0.0.5:7001"
"#;

fn run(script: &str) -> String {
    run_in_namespace(&format!("{SETUP}{script}"))
}

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn private_addresses_serve_only_private_callers() {
    let log = run(r#"
        $member -v3-addr 10.0.0.5:2379 -metrics-addr 10.0.0.5:2381 & reach 127.0.0.1
        $worker -addr 10.0.0.5:4002 & reach 127.0.0.1:4002
        $daemon-discovery -addr 10.0.0.5:8087 & await 200 10.0.0.9 10.0.0.5:8087/health

        for page in 4001/v2/keys/a 2379/v2/keys/a 4002/v2/keys/a 7001/v2/admin/machines 8087/health; do
            for caller in 10.0.0.9 172.17.0.2 192.168.0.9 100.64.0.9; do expect 200 $caller 10.0.0.5:$page; done
            expect 200 fd00::9 [2001:db8::5]:$page
            expect 403 203.0.113.9 203.0.113.5:$page
            expect 403 2001:db8::9 [2001:db8::5]:$page

            # Behind NAT, a public caller arrives at the private address.
            expect 403 203.0.113.9 10.0.0.5:$page
            grep -q "address 203.0.113.9 is public.*bind-addr" body
        done
        expect 200 10.0.0.9 10.0.0.5:2381/metrics
        expect 403 203.0.113.9 10.0.0.5:2381/metrics

        for port in 4001 2379 4002; do
            expect 403 203.0.113.9 203.0.113.5:$port/v2/keys/a -X PUT -d value=2
            expect 403 203.0.113.9 203.0.113.5:$port/v3/kv/put -d '{"key":"YQ=="}'
            # Send no message, because curl 7.88 drops a response that arrives before it has sent the body.
            expect 200 203.0.113.9 203.0.113.5:$port/etcdserverpb.KV/Put -D head \
                --http2-prior-knowledge -H 'Content-Type: application/grpc' -X POST
            grep -q 'grpc-status: 7' head
        done
        [ "$($ctl get /a)$($ctl v3 get a)" = 1 ]
    "#);
    assert!(!log.contains("open to anyone"), "{log}");
}

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn a_public_or_a_wildcard_address_opens_only_its_own_port() {
    let urls = "-listen-client-urls http://10.0.0.5:4001 -advertise-client-urls http://10.0.0.5:4001 -enable-v2";
    for (options, client, peer) in [
        ("-addr 203.0.113.5:4001 -peer-addr 10.0.0.5:7001", 200, 403),
        ("-addr 10.0.0.5:4001 -peer-addr 203.0.113.5:7001", 403, 200),
        (
            "-addr 10.0.0.5:4001 -bind-addr 0.0.0.0 -peer-addr 10.0.0.5:7001 -peer-bind-addr 10.0.0.5",
            200,
            403,
        ),
        (
            "-addr 198.51.100.5:4001 -bind-addr 10.0.0.5 -peer-addr 10.0.0.5:7001 -peer-bind-addr [::]",
            200,
            200,
        ),
        (
            format!("{urls} -listen-peer-urls http://10.0.0.5:7001").as_str(),
            200,
            200,
        ),
    ] {
        run(&format!(
            "$daemon -name a {options} & reach 10.0.0.5:4001
             expect {client} 203.0.113.9 10.0.0.5:4001/v2/keys/a
             expect {peer} 203.0.113.9 10.0.0.5:7001/v2/admin/machines"
        ));
    }
}

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn access_control_admits_public_callers_until_it_is_disabled() {
    run(r#"
        $member & reach 127.0.0.1
        $worker -addr 10.0.0.5:4002 & reach 127.0.0.1:4002
        $ctl user add root:pw; $ctl auth enable

        for port in 4001 4002; do
            await 401 203.0.113.9 203.0.113.5:$port/v2/keys/a
            expect 200 203.0.113.9 203.0.113.5:$port/v2/keys/a -u root:pw
        done

        $ctl -u root:pw auth disable
        for port in 4001 4002; do await 403 203.0.113.9 203.0.113.5:$port/v2/keys/a -u root:pw; done
    "#);
}

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn a_host_without_a_cluster_asks_public_callers_to_retry() {
    run(r#"
        $daemon -name b -addr 10.0.0.5:4003 -peer-addr 10.0.0.5:7003 -peers 10.0.0.5:7009 -max-retry-attempts 999 &
        $worker -addr 10.0.0.5:4002 &
        for page in 7003/v2/admin/machines 4002/v2/keys/a; do
            await 503 10.0.0.9 10.0.0.5:$page
            expect 503 203.0.113.9 10.0.0.5:$page
        done

        $member & reach 127.0.0.1
        await 403 203.0.113.9 10.0.0.5:4002/v2/keys/a
    "#);
}

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn a_client_certificate_admits_a_public_caller() {
    run(r#"
        $ctl tls init . --hosts a=10.0.0.5
        $member -cert-file a/etcd.cert -key-file a/etcd.key -ca-file ca.crt &
        await 200 203.0.113.9 https://10.0.0.5:4001/v2/keys/ --cacert ca.crt --cert client/etcd.cert --key client/etcd.key
    "#);
}

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn a_standby_refuses_public_callers() {
    run(r#"
        (umask 077; $ctl secret new >secret)
        $member -peer-secret-file secret -cluster-active-size 3 & reach 127.0.0.1
        for port in 3 4 2; do
            $daemon -name m$port -addr 10.0.0.5:400$port -peer-addr 10.0.0.5:700$port -peers 10.0.0.5:7001 -peer-secret-file secret &
            await 200 10.0.0.9 10.0.0.5:400$port/health
        done
        await 200 10.0.0.9 10.0.0.5:4002/v3/kv/range -d '{"key":"YQ=="}'
        expect 307 10.0.0.9 10.0.0.5:4002/v2/keys/a

        expect 403 203.0.113.9 10.0.0.5:4002/v3/kv/range -d '{"key":"YQ=="}'
        expect 403 203.0.113.9 10.0.0.5:4002/v2/keys/a
    "#);
}

/// Makes every connection to the first member's peer port come from a public address.
const PUBLIC_JOINER: &str = r#"
ip route replace local 10.0.0.5 dev lo table local src 198.51.100.9
joiner="$daemon -name b -addr 198.51.100.9:4002 -peer-addr 198.51.100.9:7002 -peers 10.0.0.5:7001"
"#;

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn a_host_with_a_public_address_joins_with_the_secret() {
    run(&format!(
        "{PUBLIC_JOINER}(umask 077; $ctl secret new >secret)
         $member -peer-secret-file secret & reach 127.0.0.1
         expect 403 198.51.100.9 10.0.0.5:7001/v2/admin/machines

         $joiner -peer-secret-file secret & await 200 10.0.0.9 10.0.0.5:4002/v2/keys/a?quorum=true
         expect 200 198.51.100.9 10.0.0.5:7001/v2/admin/machines
         expect 403 203.0.113.9 10.0.0.5:7001/v2/admin/machines"
    ));
}

#[test]
#[ignore = "needs root, iproute2 and curl"]
fn open_joining_at_a_private_address_admits_no_public_host() {
    run(&format!(
        "{PUBLIC_JOINER}$member -peer-open-join 2>log & reach 127.0.0.1
         $joiner -peer-open-join &
         for _ in $(seq 300); do grep -q 'request to join refused' log && break; sleep 0.1; done
         grep 'request to join refused' log
         [ $($ctl member list | grep -c 198.51.100.9) = 0 ]"
    ));
}
