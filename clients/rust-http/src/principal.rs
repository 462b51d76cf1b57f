//! The identity of a request's caller.

use idem_http_format::hash::FieldHash;
use idem_http_format::limits::FIELD_BYTES_MAX;

/// The authenticated identity of the caller. Build it only from verified credentials.
///
/// All three fields are part of the storage key. The same subject with another issuer or authentication type is a
/// different caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    authentication_type: String,
    issuer: String,
    pub(crate) subject: String,
}

impl Principal {
    /// Creates a principal. An empty subject gives 401. A field longer than [`FIELD_BYTES_MAX`] gives 500.
    pub fn new(
        authentication_type: impl Into<String>,
        issuer: impl Into<String>,
        subject: impl Into<String>,
    ) -> Principal {
        Principal {
            authentication_type: authentication_type.into(),
            issuer: issuer.into(),
            subject: subject.into(),
        }
    }

    /// The authentication scheme, such as `Bearer` or `mtls`.
    pub fn authentication_type(&self) -> &str {
        &self.authentication_type
    }

    /// The issuer of the credentials, usually a URL. May be empty.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// The id of the user or service.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    pub(crate) fn append_to(&self, hash: FieldHash) -> FieldHash {
        hash.field(self.authentication_type.as_bytes())
            .field(self.issuer.as_bytes())
            .field(self.subject.as_bytes())
    }

    pub(crate) fn fits(&self) -> bool {
        [&self.authentication_type, &self.issuer, &self.subject]
            .iter()
            .all(|field| field.len() <= FIELD_BYTES_MAX)
    }
}

/// A plain id, with an empty authentication type and issuer. It suits a service whose callers all come from one table of users.
impl From<String> for Principal {
    fn from(id: String) -> Principal {
        Principal::new("", "", id)
    }
}

impl From<&str> for Principal {
    fn from(id: &str) -> Principal {
        Principal::new("", "", id)
    }
}
