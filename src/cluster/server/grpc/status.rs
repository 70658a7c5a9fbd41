//! The codes and texts of errors. Clients compare etcd's texts exactly, so those have no advice.

use std::sync::Arc;

use tonic::Status;

use crate::service::v3::V3Error;

impl From<V3Error> for Status {
    fn from(error: V3Error) -> Self {
        match error {
            V3Error::Store(error) => error.into(),
            // The one code after which etcd's clients open the stream again, which makes them log in.
            V3Error::LoginEnded(error) => Self::unavailable(error.to_string()),
            V3Error::Unavailable(refused) => refused.into(),
            V3Error::NeedsAuthor => {
                let mut status = Self::internal("");
                status.set_source(Arc::new(error));
                status
            }
        }
    }
}
