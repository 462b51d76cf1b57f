//! Parses the values of options. clap adds the option's name to each error.

use std::net::IpAddr;

use http::header::{AUTHORIZATION, COOKIE, PROXY_AUTHORIZATION, SET_COOKIE};
use http::{HeaderName, HeaderValue, StatusCode, Uri};
use idem_client::DeploymentId;
use idem_protocol::without_brackets;
use ipnet::IpNet;

/// `--principal`
#[derive(Clone)]
pub(crate) enum PrincipalSource {
    AuthUrl(Uri),
    Header(HeaderName),
}

/// `--scope`
#[derive(Clone)]
pub(crate) enum Scope {
    Host,
    /// A header of the auth-url's answer.
    Header(HeaderName),
    Fixed(String),
}

/// `--created-at`
#[derive(Clone, Copy)]
pub(crate) enum CreatedAt {
    Uuidv7,
}

pub(super) fn created_at(text: &str) -> Result<CreatedAt, String> {
    match text {
        "uuidv7" => Ok(CreatedAt::Uuidv7),
        _ => Err("expected uuidv7".to_owned()),
    }
}

pub(super) fn principal(text: &str) -> Result<PrincipalSource, String> {
    match text.split_once('=') {
        Some(("auth-url", text)) => url(text).map(PrincipalSource::AuthUrl),
        Some(("header", name)) => identity_header(name).map(PrincipalSource::Header),
        _ => Err("expected auth-url=URL or header=NAME".to_owned()),
    }
}

/// A fixed text needs its prefix. Otherwise a misspelled `header=` would silently merge all tenants.
pub(super) fn scope(text: &str) -> Result<Scope, String> {
    let is_valid = |text: &str| {
        (1..=idem_http::FIELD_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
    };
    match text.split_once('=') {
        None if text == "host" => Ok(Scope::Host),
        Some(("header", name)) => identity_header(name).map(Scope::Header),
        Some(("fixed", text)) if is_valid(text) => Ok(Scope::Fixed(text.to_owned())),
        _ => Err("expected host, header=NAME, or fixed=TEXT with 1 to 8192 bytes".to_owned()),
    }
}

/// A header that names the principal or the scope. Its value is a part of the stored key, so a retry must have the same one.
pub(super) fn identity_header(name: &str) -> Result<HeaderName, String> {
    let name: HeaderName = name.parse().map_err(|_| "expected a header name".to_owned())?;
    if [AUTHORIZATION, PROXY_AUTHORIZATION, COOKIE, SET_COOKIE].contains(&name) {
        return Err(
            "a retry with a refreshed token or cookie would run again, and charge twice; let --principal auth-url=URL \
             or a trusted proxy check the login, and name a header with a stable id, such as X-Principal"
                .to_owned(),
        );
    }
    Ok(name)
}

pub(super) fn url(text: &str) -> Result<Uri, String> {
    let is_valid = |url: &Uri| {
        let has_valid_port = |authority: &http::uri::Authority| {
            authority.port().is_some() || authority.as_str() == authority.host()
        };
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.authority().is_some_and(|authority| {
                !authority.host().is_empty() && !authority.as_str().contains('@') && has_valid_port(authority)
            })
    };
    // After `/`, `?` or `#` in a password, its start would be read as the port, and logged. A path such as /users/@me is valid.
    let has_user = text.replace("/@", "/").contains('@');
    let url = text.parse().ok().filter(|url| is_valid(url) && !has_user);
    url.ok_or_else(|| "expected http://HOST:PORT or https://HOST:PORT, without a user".to_owned())
}

pub(super) fn origin(text: &str) -> Result<Uri, String> {
    let url = Some(url(text)?).filter(|url| url.path() == "/" && url.query().is_none());
    url.ok_or_else(|| "the gateway does not rewrite paths; remove the path and the query".to_owned())
}

/// Accepts only the form that a browser sends, because another spelling would silently never match.
pub(super) fn browser_origin(text: &str) -> Result<HeaderValue, String> {
    let is_serialized = |url: Uri| match (url.scheme_str(), url.port_u16()) {
        (None, _) | (Some("http"), Some(80)) | (Some("https"), Some(443)) => false,
        (Some(scheme), port) => {
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            text == format!("{scheme}://{}{port}", url.host().unwrap_or_default()).to_ascii_lowercase()
        }
    };
    let is_valid = text == "*" || !text.contains('*') && text.parse().is_ok_and(is_serialized);
    text.parse().ok().filter(|_| is_valid).ok_or_else(|| {
        "expected * or an origin such as https://shop.example, in lower case and without a path, wildcard or default port".to_owned()
    })
}

pub(super) fn deployment(text: &str) -> Result<DeploymentId, String> {
    text.parse()
        .map_err(|_| "expected the 32 hexadecimal digits that idemctl status prints".to_owned())
}

pub(super) fn network(text: &str) -> Result<IpNet, String> {
    let (address, length) = text.split_at(text.find('/').unwrap_or(text.len()));
    let text = format!("{}{length}", without_brackets(address));
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.map_err(|_| "expected an IP address or a range such as 10.0.0.0/8".to_owned())
}

pub(super) fn switch(text: &str) -> Result<bool, String> {
    match text {
        "yes" | "true" => Ok(true),
        "no" | "false" => Ok(false),
        _ => Err("expected yes or no".to_owned()),
    }
}

/// The matcher has further wildcards, which could skip more paths than the operator expects.
pub(super) fn pattern(text: &str) -> Result<String, String> {
    let is_valid = text.starts_with(['/', '*']) && !text.contains(['?', '[', '\\']);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "expected a path such as /webhooks/*, without ?, [ or \\".to_owned())
}

/// Any other 5xx can follow a request that has taken effect, and a success has taken effect.
pub(super) fn release_status(text: &str) -> Result<Option<StatusCode>, String> {
    match text.parse::<StatusCode>() {
        Ok(status) if matches!(status.as_u16(), 300..=499 | 502..=504) => Ok(Some(status)),
        _ if text == "none" => Ok(None),
        _ => Err(
            "expected 300 to 499, 502 to 504, or none; after another status, the request may have taken effect"
                .to_owned(),
        ),
    }
}
