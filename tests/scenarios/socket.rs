//! Requests as plain tools send them: targets that are not valid URIs, connections that are half closed, bodies that
//! nobody reads.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use crate::exchange::{Exchange, Request};
use crate::malformed::{PATIENCE, asked, get};
use crate::server::Server;

fn send(server: &Server, method: &str, target: &str) -> String {
    let head =
        format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    asked(server, &head)
}

/// Send a request, end the connection for writing, and read the answer.
fn half_closed(server: &Server, request: &str) -> String {
    let mut stream = TcpStream::connect(&server.client).expect("it listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.write_all(request.as_bytes()).expect("it reads");
    stream.shutdown(Shutdown::Write).expect("it is open");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it closes");
    answer
}

fn watchers(server: &Server) -> u64 {
    let stats = get(server, "/v2/stats/store");
    let count = stats
        .rsplit("\"watchers\":")
        .next()
        .map(|rest| rest.trim_end_matches('}'));
    count
        .and_then(|count| count.parse().ok())
        .expect("a number")
}

#[test]
fn no_part_of_a_target_is_dropped() {
    let server = Server::start(&[]);
    send(&server, "PUT", "/v2/keys/foo?value=kept");
    let created = send(&server, "PUT", "/v2/keys/foo#bar?value=a#b");
    assert!(created.starts_with("HTTP/1.1 201 "), "{created}");
    assert!(
        created.contains("{\"key\":\"/foo#bar\",\"value\":\"a#b\""),
        "{created}"
    );
    let deleted = send(&server, "DELETE", "/v2/keys/foo#bar");
    assert!(
        deleted.contains("\"action\":\"delete\",\"node\":{\"key\":\"/foo#bar\""),
        "{deleted}"
    );
    assert!(get(&server, "/v2/keys/foo").contains("\"value\":\"kept\""));
    let json = send(
        &server,
        "PUT",
        "/v2/keys/a<`>\"?value={\"host\":\"<10.0.0.1>`\"}",
    );
    assert!(json.starts_with("HTTP/1.1 201 "), "{json}");
    let (key, value) = (
        "/a\\u003c`\\u003e\\\"",
        "{\\\"host\\\":\\\"\\u003c10.0.0.1\\u003e`\\\"}",
    );
    assert!(
        json.contains(&format!("\"key\":\"{key}\",\"value\":\"{value}\"")),
        "{json}"
    );
    let spaces = send(&server, "PUT", "/v2/keys/a b?value=1");
    assert!(
        spaces.starts_with("HTTP/1.1 400 ") && spaces.contains("\"errorCode\":210"),
        "{spaces}"
    );
}

#[test]
fn long_values_are_served_and_longer_ones_refused_at_once() {
    let server = Server::start(&[]);
    let value = "v".repeat(900_000);
    let created = send(&server, "PUT", &format!("/v2/keys/q?value={value}"));
    assert!(created.starts_with("HTTP/1.1 201 "), "{created:.200}");
    let read = Exchange::start(&server.client, Request::get("/v2/keys/q"));
    read.wait(PATIENCE);
    assert!(read.answer().expect("an answer").body.contains(&value));

    let head = "PUT /v2/keys/b HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                Content-Type: application/x-www-form-urlencoded\r\n";
    let mut stream = TcpStream::connect(&server.client).expect("it listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let part = "v".repeat(11 << 20);
    // 19 MB are never sent.
    let part = format!("{head}Content-Length: 30000006\r\n\r\nvalue={part}");
    stream.write_all(part.as_bytes()).expect("it reads on");
    let mut answer = [0; 400];
    let read = stream.read(&mut answer).expect("it answers");
    let answer = String::from_utf8_lossy(&answer[..read]);
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
    assert!(
        answer.contains("the value is longer than 10485760 bytes (-max-value-bytes)"),
        "{answer}"
    );
}

#[test]
fn the_length_of_a_value_is_that_of_its_bytes() {
    let server = Server::start(&["-max-value-bytes=100000"]);
    for (length, status) in [(100_000, 201), (100_001, 413)] {
        let value = "%41".repeat(length);
        let length = "value=".len() + value.len();
        let answer = asked(
            &server,
            &format!(
                "PUT /v2/keys/b{length} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
                 Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {length}\r\n\r\nvalue={value}"
            ),
        );
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")),
            "{answer:.300}"
        );
    }
}

#[test]
fn a_refusal_can_be_read_by_a_client_that_is_still_sending() {
    let server = Server::start(&[]);
    let body = "x".repeat(8 << 20);
    for (status, line) in [
        (404, "POST /nothing"),
        (405, "POST /v2/machines"),
        (400, "PUT /v2/keys/%00"),
    ] {
        let request = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let answer = asked(&server, &request);
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")),
            "{line}: {answer}"
        );
        assert!(
            answer.contains("\r\nConnection: close\r\n"),
            "{line}: {answer}"
        );
    }
    let coding = "PUT /v2/keys/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: gzip, chunked\r\n\r\n5\r\nvalue\r\n0\r\n\r\n";
    let answer = asked(&server, coding);
    assert!(
        answer.starts_with("HTTP/1.1 501 ") && answer.contains("\"errorCode\":210"),
        "{answer}"
    );
}

#[test]
fn a_client_that_half_closes_gets_its_answer() {
    let server = Server::start(&[]);
    let form =
        "Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 7\r\n\r\nvalue=x";
    for number in 0..50 {
        for (method, key, rest) in [
            ("PUT", format!("k{number}"), form),
            ("GET", format!("k{number}"), "\r\n"),
            ("DELETE", format!("k{number}"), "\r\n"),
            ("POST", "queue".to_owned(), form),
        ] {
            let request = format!("{method} /v2/keys/{key} HTTP/1.1\r\nHost: localhost\r\n{rest}");
            let answer = half_closed(&server, &request);
            assert!(
                answer.starts_with("HTTP/1.1 20"),
                "{number} {method}: {answer:?}"
            );
            assert!(
                answer.contains("\"value\":\"x\"") || method == "DELETE",
                "{method}: {answer:?}"
            );
        }
    }
    let watch = "GET /v2/keys/none?wait=true HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let began = Instant::now();
    half_closed(&server, watch);
    while watchers(&server) > 0 {
        assert!(began.elapsed() < PATIENCE, "the watch is left");
    }
}

#[test]
fn a_watch_ends_with_its_client_whatever_is_unread() {
    let server = Server::start(&[]);
    let mut streams = Vec::new();
    let large = "x".repeat(100_000);
    let next = format!(
        "PUT /v2/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000\r\n\r\n{large}"
    );
    for number in 0..200 {
        let mut stream = TcpStream::connect(&server.client).expect("it listens");
        let more = [
            "",
            "\r\n",
            "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n",
            "\r\n\r\nrubbish",
        ];
        let stream_option = if number % 2 == 0 { "&stream=true" } else { "" };
        let watch = format!(
            "GET /v2/keys/none?wait=true{stream_option} HTTP/1.1\r\nHost: localhost\r\n\r\n"
        );
        stream
            .write_all((watch + more[number % more.len()]).as_bytes())
            .expect("it reads");
        streams.push(stream);
    }
    let began = Instant::now();
    while watchers(&server) < 200 {
        assert!(
            began.elapsed() < PATIENCE,
            "{} watches began",
            watchers(&server)
        );
    }
    // More than is received behind a watch.
    let _ = streams[0].write_all(next.as_bytes());
    drop(streams);
    let ended = Instant::now();
    while watchers(&server) > 0 {
        assert!(
            ended.elapsed() < PATIENCE,
            "{} watches are left",
            watchers(&server)
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}
