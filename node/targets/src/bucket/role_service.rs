//! Requests for the credentials of a cloud role, which a service beside the machine hands out.

use async_trait::async_trait;
use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};

use crate::error::TargetError;

/// Client of that service.
#[derive(Debug)]
pub(super) struct RoleService {
    /// Uses no proxy: that would read the credentials, and get those of its own machine.
    pub(super) direct: HttpClient,
    /// Variables that would make the service needless.
    pub(super) variables: &'static str,
}

#[async_trait]
impl HttpService for RoleService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (kind, cause) = match self.direct.execute(request).await {
            Ok(response) if response.status().is_success() => return Ok(response),
            Ok(response) => (HttpErrorKind::Unknown, format!("status {}", response.status())),
            Err(error) => {
                let cause =
                    TargetError::find(&error).map_or_else(|| error.to_string(), |own| own.text.clone());
                (error.kind(), cause)
            }
        };
        let text = format!(
            "no credentials were found: the metadata service of the machine has returned none ({cause}); \
             give the machine a role, give the target credentials, or set {}",
            self.variables
        );
        let error = TargetError::temporary(text).with_no_effect(true);
        Err(HttpError::new(kind, error))
    }
}
