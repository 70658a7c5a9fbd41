//! A store at its quota keeps leases alive, and stays behind a load balancer.

use crate::cluster::Cluster;

#[test]
fn a_full_quota_refuses_only_growth() {
    let cluster = Cluster::start_with(1, &["-quota-backend-bytes=100000"]);
    let member = &cluster.members[0];
    let put = |key: &str, form: &str| {
        member
            .put(&format!("/v2/keys/{key}"), form)
            .expect("a response")
            .status
    };
    let get = |target: &str| member.get(target).expect("a response").status;
    assert_eq!(put("leader", "value=a&ttl=300"), 201);
    assert_eq!(put("d", "dir=true"), 201);
    assert_eq!(put("large", &format!("value={}", "x".repeat(100_000))), 201);
    cluster.wait_for(0, |member| {
        member
            .get("/readyz")
            .is_ok_and(|ready| ready.body.contains("NOSPACE"))
    });

    assert_eq!(put("leader?prevValue=a", "value=a&ttl=300"), 200);
    assert_eq!(put("leader?prevValue=b", "value=b&ttl=300"), 412);
    assert_eq!(put("d?prevExist=true", "dir=true&ttl=60"), 200);
    assert_eq!(put("leader", "value=ab"), 507);
    assert_eq!(put("new", "value="), 507);
    for endpoint in ["/readyz", "/health"] {
        for (query, status) in [
            ("", 503),
            ("?exclude=CORRUPT", 503),
            ("?exclude=alarms", 200),
            ("?exclude=NOSPACE", 200),
            ("?exclude=disk&exclude=alarms", 200),
            ("?exclude=disk%2Cnospace", 200),
        ] {
            assert_eq!(
                get(&format!("{endpoint}{query}")),
                status,
                "{endpoint}{query}"
            );
        }
    }

    assert_eq!(put("large", "value=short"), 200);
    cluster.wait_for(0, |_| get("/readyz") == 200);
}
