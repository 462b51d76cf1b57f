//! `idemctl key`: the stored key of an HTTP request. A customer gives support only the `Idempotency-Key`, and the server has only a hash.

use idem_http_format::hash::{STORAGE_PREFIX, storage_key};
use serde_json::json;

use crate::exit::{Error, Exit, Result};
use crate::output::{Output, escaped};

const HELP: &str = "\
An HTTP adapter does not store a request under its Idempotency-Key, but under a hash that also includes the caller (the \
principal). This command computes that key without a server, so that you can pass it to inspect or resolve. Each value must \
equal the adapter's, or the result is a key without a record. Behind the gateway, --auth-type is `gateway`.

Example:
  idemctl inspect 10.0.0.1:6379 \"$(idemctl key 1001 --principal ada --auth-type Bearer --namespace shop --scope default)\"";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The value of the request's header Idempotency-Key, without quotes.
    #[arg(value_name = "IDEMPOTENCY-KEY")]
    key: String,
    /// The caller as the adapter knows it, such as a user's id.
    #[arg(long, value_name = "SUBJECT")]
    principal: String,
    /// The authentication type of the principal. Omit it if the application sets none, as in Spring, or with a plain id.
    #[arg(long, value_name = "TYPE", default_value = "", hide_default_value = true)]
    auth_type: String,
    /// The issuer of the principal.
    #[arg(long, default_value = "", hide_default_value = true)]
    issuer: String,
    /// The adapter's namespace, or the `name` of Spring's annotation.
    #[arg(long)]
    namespace: String,
    /// The adapter's scope, such as a tenant.
    #[arg(long, required_unless_present = "no_scope")]
    scope: Option<String>,
    /// The request went to a Spring controller without a scope.
    #[arg(long, conflicts_with_all = ["scope", "auth_type"], requires = "prefix")]
    no_scope: bool,
    /// The adapter's key prefix, or Spring's idemd.prefix. The default is `idem:http:v1:`.
    #[arg(long)]
    prefix: Option<String>,
}

pub(crate) fn run(args: &Args, out: Output) -> Result<Exit> {
    let Args {
        key,
        principal,
        auth_type,
        issuer,
        namespace,
        ..
    } = args;
    let prefix = args.prefix.as_deref().unwrap_or(STORAGE_PREFIX);
    let stored = match &args.scope {
        Some(scope) => storage_key(prefix, namespace, [auth_type, issuer, principal], scope, key),
        None => {
            let user =
                idem_client::digest(&[issuer, principal]).map_err(Error::context("hashing the principal"))?;
            format!("{prefix}{namespace}:{user}:{key}")
        }
    };
    let key = escaped(stored);
    out.print(&json!({"key": key}), &key)?;
    Ok(Exit::Fine)
}
