//! Keeps other web pages and other local users away from the console.
//!
//! | attacker | defense |
//! |---|---|
//! | a local user, or a page that guesses the port | the token in the path of each request for data |
//! | a reader of a copied link | the page moves the token from its address into the storage of its origin |
//! | a page whose name resolves to 127.0.0.1 (DNS rebinding) | the check of `Host` |
//! | a page that has learned the address | the checks of `Origin` and `Sec-Fetch-Site`; no framing |
//! | a key or a result that contains HTML | the script sets only text; the content security policy |

use hyper::header::{HOST, ORIGIN};
use hyper::{Method, Request, StatusCode};
use subtle::ConstantTimeEq;

/// The headers of every response.
pub(super) const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];

pub(super) struct Guard {
    /// `/TOKEN/`. A cookie would also go to every other port of this host.
    root: String,
}

impl Guard {
    pub(super) fn new() -> Result<Guard, getrandom::Error> {
        let mut token = [0; 16];
        getrandom::fill(&mut token)?;
        Ok(Guard {
            root: format!("/{:032x}/", u128::from_be_bytes(token)),
        })
    }

    pub(super) fn root(&self) -> &str {
        &self.root
    }

    /// The path without the token and the first slash, or the reason for a refusal. A path that `is_public` needs no token.
    pub(super) fn admit<'a, B>(
        &self,
        request: &'a Request<B>,
        is_public: impl Fn(&str) -> bool,
    ) -> Result<&'a str, (StatusCode, &'static str)> {
        let values = |name: &str| {
            request
                .headers()
                .get_all(name)
                .into_iter()
                .map(|value| value.to_str().unwrap_or_default())
        };
        let forbidden = |reason| (StatusCode::FORBIDDEN, reason);
        let host = match values(HOST.as_str()).collect::<Vec<_>>()[..] {
            [host] if is_loopback(host) => host,
            _ => return Err(forbidden("The console answers only as 127.0.0.1 or localhost.")),
        };
        // A link on another page can open the console, but that page cannot read it.
        let is_opened = values("sec-fetch-dest").eq(["document"]);
        if !values(ORIGIN.as_str()).all(|origin| origin.strip_prefix("http://") == Some(host))
            || !values("sec-fetch-site").all(|site| is_opened || matches!(site, "same-origin" | "none"))
        {
            return Err(forbidden("Another web page cannot use the console."));
        }
        let whole = request.uri().path();
        let path = whole
            .split_at_checked(self.root.len())
            .filter(|(root, _)| root.as_bytes().ct_eq(self.root.as_bytes()).into())
            .map(|(_, path)| path)
            .or(whole.strip_prefix('/').filter(|path| is_public(path)))
            .ok_or(forbidden(
                "Open the whole address that `idemctl console` has printed. It prints a new one at each start.",
            ))?;
        if request.method() != Method::GET {
            return Err((StatusCode::METHOD_NOT_ALLOWED, "The console only reads."));
        }
        Ok(path)
    }
}

/// Any port is fine, because an SSH tunnel can change it.
fn is_loopback(host: &str) -> bool {
    let name = host
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(host, |(name, _)| name);
    matches!(name, "127.0.0.1" | "localhost" | "[::1]")
}
