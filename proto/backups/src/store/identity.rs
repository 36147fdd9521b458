//! Distinguishes a failure to obtain credentials from a failed request to the bucket.
//! `object_store` reports both in the same way, and for AWS even with the same text, so the
//! credential provider is wrapped to mark its errors.

use std::fmt::Debug;
use std::sync::Arc;

use object_store::{CredentialProvider, Error};

/// A marked error has this value in its field `store`, which normally names the service.
const MARK: &str = "identity";

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

#[derive(Debug)]
struct Marking<T>(Provider<T>);

#[tonic::async_trait]
impl<T: Debug + Send + Sync + 'static> CredentialProvider for Marking<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let credential = self.0.get_credential().await;
        credential.map_err(|error| Error::Generic { store: MARK, source: Box::new(error) })
    }
}

/// Wraps `provider` so that [`failure`] recognises its errors.
pub(super) fn marking<T: Debug + Send + Sync + 'static>(provider: &Provider<T>) -> Provider<T> {
    Arc::new(Marking(Arc::clone(provider)))
}

/// Returns the provider's error if `error` means that no credentials could be obtained.
pub(super) fn failure(error: &Error) -> Option<&Error> {
    match error {
        Error::Generic { store: MARK, source } => source.downcast_ref::<Error>(),
        _ => None,
    }
}
