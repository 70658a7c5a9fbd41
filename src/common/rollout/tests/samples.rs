//! A rollout and versions of its keys, for the cases and the simulations.

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::{Group, View};

pub(crate) fn group() -> Group {
    Group {
        api: Api::V2,
        key: "/app".to_owned(),
        hook: "app".to_owned(),
    }
}

pub(crate) fn view(index: u64, state: &str) -> View {
    View {
        index,
        state: state.to_owned(),
        content: state.to_owned(),
        gap: None,
    }
}
