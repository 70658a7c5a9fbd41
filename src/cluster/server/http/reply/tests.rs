use http_body_util::BodyExt;

use oxetcd_replication::consensus::Refused;

use super::*;

async fn text(reply: Reply) -> (u16, String) {
    let status = reply.status().as_u16();
    let body = reply
        .into_body()
        .collect()
        .await
        .expect("no error")
        .to_bytes();
    (status, String::from_utf8(body.to_vec()).expect("UTF-8"))
}

#[tokio::test]
async fn refusals_say_whether_the_write_may_still_be_applied() {
    for (why, may) in [
        (Refused::NoLeader, false),
        (Refused::Unanswered, true),
        (Refused::DiskStalled, true),
        (Refused::DiskFull, false),
        (Refused::Busy, false),
        (Refused::Stopping, true),
    ] {
        let reply = refused(why, 4);
        assert_eq!(reply.headers()["retry-after"], "1");
        let (status, body) = text(reply).await;
        assert_eq!(status, 503);
        assert!(
            body.starts_with("{\"errorCode\":300,\"message\":\"Raft Internal Error\",\"cause\":\""),
            "{body}"
        );
        assert_eq!(body.contains("may still be applied"), may, "{body}");
        assert!(body.ends_with(",\"index\":4}\n"), "{body}");
    }
    let (status, body) = text(leaderless(4)).await;
    assert_eq!(
        (status, body.as_str()),
        (
            503,
            "{\"errorCode\":301,\"message\":\"During Leader Election\",\"index\":4}\n"
        )
    );
}

#[test]
fn only_a_response_of_hypers_own_is_replaced() {
    let own = b"HTTP/1.1 431 Request Header Fields Too Large\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    let instead = malformed(own, None, || 5).expect("it is replaced");
    let instead = std::str::from_utf8(&instead).expect("text");
    assert!(
        instead.starts_with("HTTP/1.1 431 Request Header Fields Too Large\r\n"),
        "{instead}"
    );
    assert!(instead.contains("\r\nX-Etcd-Index: 5\r\n"), "{instead}");
    assert!(instead.ends_with(",\"index\":5}\n"), "{instead}");
    for other in [
        "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 400 Bad Request\r\nServer: oxetcd/1\r\nContent-Length: 0\r\n\r\n",
        "HTTP/1.1 400 in the middle of a value\"}}",
        "HTTP/1.1 4",
        "",
    ] {
        assert_eq!(malformed(other.as_bytes(), None, || 5), None, "{other}");
    }
}
