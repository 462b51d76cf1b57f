//! The name and the note of a request's record.
//!
//! The name has the route's pattern and never the request's path, which can name a customer.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use http::{HeaderMap, Request};
use idem_client::Label;
use idem_client::internal::{derived_name, traced_label};

use crate::policy::Policy;
use crate::problem::Problem;
use crate::route::route;

/// The label for BEGIN. Calls the application's `note`.
pub(crate) fn of<S>(policy: &Policy<S>, request: &Request<Bytes>) -> Result<Label, Problem> {
    let (namespace, method) = (policy.namespace.as_str(), request.method().as_str());
    let name = derived_name(match route(request.extensions()) {
        Some(pattern) => [namespace, method, pattern].join(" "),
        None => [namespace, method].join(" "),
    });
    let text = match &policy.settings.note {
        Some(note) => {
            catch_unwind(AssertUnwindSafe(|| note(request))).map_err(|_| Problem::CallerPanicked)?
        }
        None => String::new(),
    };
    traced_label(&name, trace_id(request.headers()), &text).map_err(|_| Problem::NoteTooLong)
}

/// The trace id of a valid `traceparent`, as W3C Trace Context defines it. A later version may append further fields.
fn trace_id(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all("traceparent").iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return None;
    };
    let mut fields = value.to_str().ok()?.split('-');
    let mut next_hex = |digits: usize| {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        fields
            .next()
            .filter(|field| field.len() == digits && field.bytes().all(is_digit))
    };
    let (version, trace_id, parent_id, _flags) = (next_hex(2)?, next_hex(32)?, next_hex(16)?, next_hex(2)?);
    let is_zero = |id: &str| id.bytes().all(|digit| digit == b'0');
    let is_readable = version != "ff" && (version != "00" || fields.next().is_none());
    (is_readable && !is_zero(trace_id) && !is_zero(parent_id)).then_some(trace_id)
}
