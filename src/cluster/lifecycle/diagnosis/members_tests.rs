use super::*;

fn answered(name: &str, answer: Result<&str, &str>) -> MemberAnswer {
    MemberAnswer {
        name: name.to_owned(),
        answer: answer
            .map_err(|cause| Absence::Unreachable(cause.into()))
            .map(|page| Report {
                metrics: Metrics::parse(page),
                ..Report::default()
            }),
    }
}

/// Diagnoses members without findings of this host, and without a confirmed quorum.
fn diagnose(answered: &[MemberAnswer]) -> Vec<Finding> {
    super::diagnose(answered, Vec::new(), false)
}

const GOOD: &str = "oxetcd_leader_info{leader=\"n1\"} 1\noxetcd_build_info{version=\"1\"} 1\n";

fn found(answered: &[MemberAnswer], level: Level) -> Vec<&'static str> {
    let findings = diagnose(answered);
    let found = findings.iter().filter(|finding| finding.level == level);
    found.map(|finding| finding.check).collect()
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    let all = ["n1", "n2", "n3"].map(|name| answered(name, Ok(GOOD)));
    assert_eq!(found(&all, Level::Problem), [""; 0]);
    assert_eq!(found(&all, Level::Warning), [""; 0]);
}

#[test]
fn a_silent_member_and_a_lost_quorum_are_problems() {
    let silent = |name| answered(name, Err("connection refused"));
    let all = [
        answered("n1", Ok(GOOD)),
        answered("n2", Ok(GOOD)),
        silent("n3"),
    ];
    assert_eq!(found(&all, Level::Problem), ["members"]);
    assert_eq!(found(&all, Level::Warning), ["quorum"]);
    let all = [answered("n1", Ok(GOOD)), silent("n2"), silent("n3")];
    assert_eq!(found(&all, Level::Problem), ["members", "quorum"]);
}

#[test]
fn each_check_finds_what_it_is_for() {
    for (line, level, check) in [
        (
            "oxetcd_alarm{alarm=\"CORRUPT\"} 1",
            Level::Problem,
            "alarms",
        ),
        (
            "etcd_server_quota_backend_bytes 100\noxetcd_store_size_bytes 81",
            Level::Warning,
            "quota",
        ),
        (
            "etcd_server_quota_backend_bytes 38435456\noxetcd_store_size_bytes 11000000\n\
             oxetcd_store_overhead_bytes 230000000\noxetcd_memory_limit_bytes 536870912",
            Level::Warning,
            "quota",
        ),
        (
            "etcd_server_quota_backend_bytes 2147483648\noxetcd_memory_limit_bytes 2147483648",
            Level::Warning,
            "memory",
        ),
        (
            "oxetcd_wal_longest_write_seconds 3.0",
            Level::Problem,
            "disk latency",
        ),
        (
            "oxetcd_wal_longest_write_seconds 0.2",
            Level::Warning,
            "disk latency",
        ),
        (
            "oxetcd_disk_size_bytes 100\noxetcd_disk_free_bytes 1",
            Level::Problem,
            "disk space",
        ),
        (
            "oxetcd_election_timeout_seconds 0.4\n\
             etcd_network_peer_round_trip_time_seconds_sum{To=\"n2\"} 5\n\
             etcd_network_peer_round_trip_time_seconds_count{To=\"n2\"} 50",
            Level::Warning,
            "round trips",
        ),
        (
            "oxetcd_clock_timestamp_seconds 1000000\n\
             oxetcd_certificate_expiry_timestamp_seconds{port=\"client\"} 1900000",
            Level::Warning,
            "certificates",
        ),
        (
            "process_open_fds 900\nprocess_max_fds 1024",
            Level::Warning,
            "descriptors",
        ),
        ("oxetcd_migration_copy 1", Level::Warning, "old data"),
        ("oxetcd_backup_timer_unused 1", Level::Warning, "backups"),
        (
            "oxetcd_keys_outside_member_folder 1",
            Level::Warning,
            "layout",
        ),
        ("oxetcd_joining_blocked 1", Level::Warning, "joining"),
        ("oxetcd_wal_vanished 1", Level::Problem, "alarms"),
        ("oxetcd_watches_lagged_total 2", Level::Warning, "watches"),
        (
            "oxetcd_limit_refused_total{port=\"client\",resource=\"watches\"} 2",
            Level::Warning,
            "limits",
        ),
    ] {
        let page = format!("{GOOD}{line}\n");
        let one = answered("n1", Ok(&page));
        let all = [one, answered("n2", Ok(GOOD)), answered("n3", Ok(GOOD))];
        assert_eq!(found(&all, level), [check], "{line}");
    }
    let old = GOOD.replace("version=\"1\"", "version=\"0\"");
    let all = [
        answered("n1", Ok(&old)),
        answered("n2", Ok(GOOD)),
        answered("n3", Ok(GOOD)),
    ];
    assert_eq!(found(&all, Level::Warning), ["versions"]);
    let is_named = |finding: &Finding| finding.text == "members run 0 (n1) and 1 (n2, n3)";
    assert!(diagnose(&all).iter().any(is_named));
}

#[test]
fn a_single_member_is_counted_in_the_singular() {
    let findings = diagnose(&[answered("n1", Ok(GOOD))]);
    assert!(
        findings
            .iter()
            .any(|finding| finding.text.starts_with("1 of 1 member is up;"))
    );
}

/// A reload does not read the credential store on every version of systemd.
#[test]
fn the_advice_for_an_expiring_certificate_is_a_restart() {
    let metrics = "oxetcd_clock_timestamp_seconds 1000000\n\
                   oxetcd_certificate_expiry_timestamp_seconds{port=\"client\"} 1900000\n";
    let findings = diagnose(&[answered("n1", Ok(metrics))]);
    let finding = findings
        .iter()
        .find(|finding| finding.check == "certificates");
    let advice = format!("{:?}", finding.expect("a finding").advice);
    assert!(advice.contains("systemctl restart etcd"), "{advice}");
}

#[test]
fn the_cause_of_no_space_is_named_with_its_remedy() {
    for (size, history, cause, remedy) in [
        (
            100,
            99,
            "99 % of the store, and 'etcdctl v3 compact 23'",
            "run",
        ),
        (
            100,
            11,
            "11 % of the store, and 'etcdctl v3 compact 23'",
            "run",
        ),
        (
            98,
            5,
            "the store uses 98 B, which is 98 % of its quota of 100 B; the keys fill the quota",
            "measure a directory with 'etcdctl export",
        ),
        (50, 45, "its disk is full", "make room"),
    ] {
        let page = format!(
            "oxetcd_alarm{{alarm=\"NOSPACE\"}} 1\netcd_server_quota_backend_bytes 100\noxetcd_store_size_bytes {size}\n\
             oxetcd_v3_history_size_bytes {history}\netcd_debugging_mvcc_current_revision 23\n"
        );
        let (_, text, advice) = alarms(&Metrics::parse(&page)).expect("a finding");
        assert!(text.contains(cause) && advice.starts_with(remedy), "{text}");
    }
}

#[test]
fn memory_is_short_if_much_is_in_use_or_there_is_no_quota() {
    for (quota, used, is_short) in [(1000, 700, false), (1000, 900, true), (0, 100, true)] {
        let page = format!(
            "etcd_server_quota_backend_bytes {quota}\noxetcd_memory_limit_bytes 1000000000\n\
             process_resident_memory_bytes {used}000000\n"
        );
        assert_eq!(memory(&Metrics::parse(&page)).is_some(), is_short, "{page}");
    }
}

#[test]
fn an_expiry_comes_first_and_is_no_reason_to_remove_or_recover() {
    let date = String::from("2026-01-01T00:00:00Z");
    let absence = Absence::Expired(
        String::from("no handshake"),
        oxetcd_system::net::explain::Expired::Remote { date },
    );
    let expired = |name| MemberAnswer {
        answer: Err(absence.clone()),
        ..answered(name, Ok(GOOD))
    };
    let all = [answered("n1", Ok(GOOD)), expired("n2"), expired("n3")];
    for (has_quorum, level) in [(true, Level::Warning), (false, Level::Problem)] {
        let findings = super::diagnose(&all, Vec::new(), has_quorum);
        assert_eq!(
            findings[0].text,
            "n2: its certificate has expired, on 2026-01-01T00:00:00Z"
        );
        assert_eq!((findings[3].check, findings[3].level), ("quorum", level));
        let text = format!("{findings:?}");
        for wrong in ["member remove", "lost quorum", "no certificate expires"] {
            assert!(!text.contains(wrong), "{text}");
        }
    }
}

#[test]
fn a_confirmed_quorum_is_not_lost_for_members_that_are_out_of_reach() {
    let all = [
        answered("n1", Ok(GOOD)),
        answered("n2", Err("timeout")),
        answered("n3", Err("timeout")),
    ];
    let text = format!("{:?}", super::diagnose(&all, Vec::new(), true));
    assert!(
        text.contains("the leader has a quorum") && !text.contains("member remove"),
        "{text}"
    );
}

#[test]
fn no_check_passes_for_members_that_do_not_answer() {
    let silent = |name| answered(name, Err("connection refused"));
    for second in [answered("n2", Ok(GOOD)), silent("n2")] {
        let all = [answered("n1", Ok(GOOD)), second, silent("n3")];
        assert_eq!(found(&all, Level::Ok), [""; 0]);
    }
}

#[test]
fn without_a_leader_only_the_answers_pass() {
    let all = ["n1", "n2", "n3"].map(|name| answered(name, Ok("")));
    assert_eq!(found(&all, Level::Problem), ["leader"]);
    assert_eq!(found(&all, Level::Ok), ["members"]);
}

#[test]
fn removing_a_member_is_a_remedy_only_with_a_quorum() {
    let silent = |name| answered(name, Err("connection refused"));
    for (second, has_quorum, remedy) in [
        (answered("n2", Ok(GOOD)), true, "etcdctl host forget NAME"),
        (silent("n2"), false, "etcdctl recover"),
    ] {
        let all = [answered("n1", Ok(GOOD)), second, silent("n3")];
        let findings = super::diagnose(&all, Vec::new(), has_quorum);
        assert!(findings[0].advice.ends_with(remedy), "{findings:?}");
    }
}
