//! Tests of the requests with which a stream continues at another member.

use oxetcd_base::proto::{
    Event, KeyValue, RequestUnion, ResponseHeader, WatchCancelRequest, WatchCreateRequest,
    WatchProgressRequest, WatchResponse,
};

use super::state::{Delivery, StreamState};

const PROGRESS: RequestUnion = RequestUnion::ProgressRequest(WatchProgressRequest {});

fn create(watch_id: i64, start_revision: i64) -> RequestUnion {
    RequestUnion::CreateRequest(WatchCreateRequest {
        key: "k".into(),
        prev_kv: true,
        watch_id,
        start_revision,
        ..WatchCreateRequest::default()
    })
}

fn progress(watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse {
        header: Some(ResponseHeader {
            revision,
            ..ResponseHeader::default()
        }),
        watch_id,
        ..WatchResponse::default()
    }
}

fn created(id: i64, revision: i64) -> WatchResponse {
    WatchResponse {
        created: true,
        ..progress(id, revision)
    }
}

fn ended(id: i64, reason: &str) -> WatchResponse {
    WatchResponse {
        canceled: true,
        cancel_reason: reason.to_owned(),
        ..progress(id, 10)
    }
}

fn refused(reason: &str) -> WatchResponse {
    WatchResponse {
        created: true,
        ..ended(-1, reason)
    }
}

fn receive(state: &mut StreamState, response: &WatchResponse) -> Delivery {
    state.outbox.clear();
    state.take_response(response).expect("the stream goes on")
}

/// Returns a stream at revision 10 whose watches 0, 1, ... have these starts.
fn open(starts: &[i64]) -> StreamState {
    let mut state = StreamState::default();
    for (id, start) in (0..).zip(starts) {
        state.take_request(create(0, *start));
        assert_eq!(receive(&mut state, &created(id, 10)), Delivery::Forward);
    }
    state
}

#[test]
fn each_watch_resumes_after_what_it_has_delivered() {
    let mut state = open(&[0, 2, 2, 50, 0]);
    let mut old_events = progress(1, 12);
    old_events.events.push(Event {
        kv: Some(KeyValue {
            mod_revision: 4,
            ..KeyValue::default()
        }),
        ..Event::default()
    });
    receive(&mut state, &old_events);
    receive(&mut state, &progress(4, 15));

    // The second member fails before it has confirmed all watches.
    for _ in 0..2 {
        assert!(state.restart().is_empty());
        let expected = [
            create(0, 11),
            create(1, 5),
            create(2, 2),
            create(3, 50),
            create(4, 16),
        ];
        assert_eq!(state.outbox, expected);
        assert_eq!(receive(&mut state, &created(0, 20)), Delivery::Skip);
        assert!(!state.can_take_request());
    }
}

#[test]
fn open_requests_get_one_response_and_no_id_is_reused() {
    let mut state = open(&[0, 0, 0]);
    receive(&mut state, &ended(2, "compacted"));
    state.take_request(create(0, -1));
    receive(&mut state, &refused("negative start"));

    state.take_request(RequestUnion::CancelRequest(WatchCancelRequest {
        watch_id: 0,
    }));
    state.take_request(PROGRESS);
    state.take_request(create(0, 0));
    assert_eq!(state.restart(), [ended(0, "")]);
    assert_eq!(state.outbox, [create(1, 11), create(3, 0), PROGRESS]);

    assert_eq!(receive(&mut state, &created(1, 10)), Delivery::Skip);
    assert_eq!(receive(&mut state, &created(3, 10)), Delivery::Forward);
    assert_eq!(receive(&mut state, &progress(-1, 10)), Delivery::Forward);
}

#[test]
fn the_proxys_own_progress_is_hidden_and_advances_idle_watches() {
    let mut state = open(&[0]);
    state.take_request(PROGRESS);
    state.outbox.clear();
    state.request_own_progress();
    assert_eq!(state.outbox, [PROGRESS]);

    assert_eq!(receive(&mut state, &progress(-1, 20)), Delivery::Forward);
    assert_eq!(receive(&mut state, &progress(-1, 30)), Delivery::Skip);
    state.restart();
    assert_eq!(state.outbox, [create(0, 31)]);
}

#[test]
fn a_lost_permission_ends_only_its_watch() {
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let mut state = open(&[0, 0]);
    state.restart();
    assert_eq!(
        receive(&mut state, &refused(denied)),
        Delivery::Replace(ended(0, denied))
    );

    state.restart();
    assert_eq!(state.outbox, [create(1, 11)]);
}

#[test]
fn a_lower_revision_or_a_missing_login_ends_the_stream() {
    for response in [created(0, 9), refused("etcdserver: user name is empty")] {
        let mut state = open(&[0]);
        state.restart();
        let status = state.take_response(&response).expect_err("the stream ends");
        assert_eq!(status.code(), tonic::Code::Unavailable);
    }
}
