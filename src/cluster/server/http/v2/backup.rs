//! `/v2/snapshot`: a backup of the whole store.

use std::thread;

use futures_util::stream;
use tokio::sync::mpsc;
use tracing::{info, warn};

use crate::http::ApiState;
use crate::http::http1::body::Body;
use crate::http::reply::{self, Reply};

/// Number of pieces that are encoded ahead of the client.
const PIECES_MAX: usize = 4;

/// Returns a snapshot file of the store at one index.
pub(crate) fn handle(api: &ApiState) -> Reply {
    let backup = api.service.backup();
    let position = backup.position();
    let (sender, receiver) = mpsc::channel(PIECES_MAX);
    let encoding = thread::Builder::new()
        .name("backup".to_owned())
        .spawn(move || {
            let mut pieces = backup.pieces();
            // The client may disconnect.
            while let Some(piece) = pieces.next()
                && sender.blocking_send(piece).is_ok()
            {}
        });
    if let Err(error) = encoding {
        warn!(%error, "backup not started: no thread");
        return reply::unmade(api.index());
    }
    info!(index = position.index, "backup requested");
    let pieces = stream::unfold(receiver, |mut receiver| async move {
        let piece = receiver.recv().await?;
        Some((piece, receiver))
    });
    reply::backup(position, Body::pieces(Box::pin(pieces)))
}
