//! The tenant of a request.

use std::fmt;

use http::request::Parts;
use idem_http_format::limits::FIELD_BYTES_MAX;

/// Names the tenant in 1 to 8192 bytes, so that tenants never share a key.
///
/// A service with one tenant passes a constant, such as `"default"`. Any other passes a closure such as
/// `|request: &Parts| tenant_of(request)`, for which a wrong length gives 500. Never take the tenant from a header that the
/// client controls. Append headers that affect the response, such as `Accept` or an API version.
pub struct Scope(Source);

enum Source {
    Constant(String),
    Callback(Box<dyn Fn(&Parts) -> String + Send + Sync>),
}

impl Scope {
    /// Fails with the length of a constant that is out of range.
    pub(crate) fn check(&self) -> Result<(), usize> {
        match &self.0 {
            Source::Constant(scope) if !is_valid(scope) => Err(scope.len()),
            _ => Ok(()),
        }
    }

    /// Returns `None` if the length is out of range.
    pub(crate) fn of(&self, request: &Parts) -> Option<String> {
        let scope = match &self.0 {
            Source::Constant(scope) => scope.clone(),
            Source::Callback(callback) => callback(request),
        };
        is_valid(&scope).then_some(scope)
    }
}

fn is_valid(scope: &str) -> bool {
    (1..=FIELD_BYTES_MAX).contains(&scope.len())
}

impl From<String> for Scope {
    fn from(scope: String) -> Scope {
        Scope(Source::Constant(scope))
    }
}

impl From<&str> for Scope {
    fn from(scope: &str) -> Scope {
        scope.to_owned().into()
    }
}

impl<F: Fn(&Parts) -> String + Send + Sync + 'static> From<F> for Scope {
    fn from(callback: F) -> Scope {
        Scope(Source::Callback(Box::new(callback)))
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope").finish_non_exhaustive()
    }
}
