//! Everything that an HTTP case works with: an application with and without idemd, its server and its provider.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use idem_harness::http::{Connection, Message};
use idem_harness::nodes::{Node, options, text};
use idem_harness::process::Daemon;
use idem_harness::wait::wait_until;
use idem_protocol::resp::value::Value as Reply;

use super::framework::{Application, Framework, Variant};
use super::oracle::Oracle;
use super::provider::{Books, Provider};
use crate::proxy::Proxy;
use crate::records;

/// The `Idempotency-Key` of [`Shop::payment`].
pub(super) const KEY: &str = "order-17";

/// The default options.
pub(super) const PAYMENTS: &str = "/payments";
/// With `repeatable`.
pub(super) const ORDERS: &str = "/orders";
/// With an optional key.
pub(super) const TIPS: &str = "/tips";
/// With a hold of three seconds.
pub(super) const TRANSFERS: &str = "/transfers";

/// The routes, and the gateway's flags for each.
const ROUTES: [(&str, &str); 4] = [
    (PAYMENTS, ""),
    (ORDERS, "--repeatable"),
    (TIPS, "--require-key no"),
    (TRANSFERS, "--hold-ms 3000"),
];

/// An application under test. Only the cases use its members.
pub struct Shop {
    pub(super) framework: Framework,
    pub(super) provider: Provider,
    pub(super) server: Node,
    /// Between the application and the server.
    pub(super) proxy: Proxy,
    pub(super) is_case_impossible: bool,
    proxy_address: SocketAddr,
    plain: Application,
    /// One application for all routes, or one gateway for each of [`ROUTES`].
    covered: Vec<Application>,
}

impl Shop {
    pub(super) fn start(framework: Framework, variant: Variant) -> Shop {
        let server = Node::primary(options());
        let proxy = Proxy::default();
        let proxy_address = proxy.listen(server.address);
        // Both applications start at once.
        let plain = Daemon::start(&mut framework.command(variant));
        let covered = (framework != Framework::Gateway)
            .then(|| Daemon::start(framework.command(variant).env("IDEMD_URL", url(proxy_address))));
        let plain = Application::when_ready(plain);
        let provider = Provider::start(plain.address);
        let covered = match covered {
            Some(process) => vec![Application::when_ready(process)],
            None => Vec::from(ROUTES.map(|(_, flags)| {
                let provider = provider.address;
                let flags = format!(
                    "{flags} --principal auth-url=http://{provider}/gateway/auth --key-prefix payments: \
                     --release-status 307,308,401,403,429,423 --resolve-url http://{provider}/gateway/resolve"
                );
                Application::gateway(proxy_address, plain.address, &flags)
            })),
        };
        Shop {
            framework,
            provider,
            server,
            proxy,
            is_case_impossible: false,
            proxy_address,
            plain,
            covered,
        }
    }

    /// Restarts the application with idemd on another copy of the Node package.
    pub(super) fn use_package(&mut self, directory: &Path) {
        let mut command = self.framework.command(Variant::Plain);
        command
            .env("IDEMD_URL", url(self.proxy_address))
            .env("IDEMD_PACKAGE", directory);
        self.covered = vec![Application::when_ready(Daemon::start(&mut command))];
    }

    /// Forgets all requests. The provider then approves each charge, and knows nothing in a lookup.
    pub(super) fn reset(&mut self) {
        self.provider.catch_up();
        *self.provider.books() = Books {
            answer: ("approve", 0),
            finding: "unknown",
            ..Books::default()
        };
        assert_eq!(self.server.ask("FLUSHALL"), "OK");
        assert_eq!(self.server.ask("HORIZON CLEAR"), "OK");
        self.proxy.take();
        self.is_case_impossible = false;
    }

    /// Starts afresh, with this answer of the provider.
    pub(super) fn reset_with(&mut self, answer: &'static str, status: u16) {
        self.reset();
        self.provider.books().answer = (answer, status);
    }

    /// A valid request of the user `ada`.
    pub(super) fn payment(&self) -> Message {
        self.request(PAYMENTS)
    }

    /// Like [`Shop::payment`], for any route.
    pub(super) fn request(&self, route: &str) -> Message {
        Message::post(route, KEY, r#"{"card":"visa","cents":4200}"#)
            .set("content-type", "application/json")
            .set("accept", "*/*")
            .set("x-provider", &format!("http://{}", self.provider.address))
    }

    /// The process with idemd that serves the request.
    fn covering(&self, request: &Message) -> &Application {
        let route = ROUTES.iter().position(|(route, _)| request.start.contains(route));
        self.covered.get(route.unwrap()).unwrap_or(&self.covered[0])
    }

    /// Sends a request to the application with idemd, and returns when its handler waits for the provider.
    pub(super) fn begin_slowly(&self, request: &Message) -> Connection {
        self.provider.books().is_slow = true;
        let mut connection = Connection::open(self.covering(request).address).unwrap();
        connection.write(request.encode()).unwrap();
        wait_until("the provider has the charge", || self.charges() == 1);
        connection
    }

    /// Sends a request without a length to the application with idemd.
    pub(super) fn send_chunked(&self, request: &Message) -> Message {
        let head = request.clone().set("transfer-encoding", "chunked").head();
        let chunks = format!("{:x}\r\n{}\r\n0\r\n\r\n", request.body.len(), request.body);
        let mut connection = Connection::open(self.covering(request).address).unwrap();
        connection.write(format!("{head}\r\n{chunks}")).unwrap();
        connection.read().expect("the application responds")
    }

    /// Sends a request to the application with idemd.
    #[track_caller]
    pub(super) fn send(&self, request: &Message) -> Message {
        call(self.covering(request).address, request)
    }

    /// Also sends the request to the application without idemd.
    #[track_caller]
    pub(super) fn send_to_both(&self, request: &Message) -> (Message, Oracle) {
        let before = call(self.plain.address, request);
        let response = self.send(request);
        let after = call(self.plain.address, request);
        (response, Oracle { before, after })
    }

    /// Asserts that the response has this status, and equals the one without idemd.
    #[track_caller]
    pub(super) fn first(&self, request: &Message, status: u16) -> Message {
        let (response, oracle) = self.send_to_both(request);
        assert_eq!(
            oracle.before.status(),
            status,
            "the application without idemd answers {:?}",
            oracle.before
        );
        oracle.assert_equal(&response);
        response
    }

    /// Asserts that the response is a replay with the status and the body that the application has without idemd.
    #[track_caller]
    pub(super) fn replay(&self, request: &Message, first: &Message) -> Message {
        let charges = self.charges();
        let (response, oracle) = self.send_to_both(request);
        assert!(response.is_replay(), "expected a replay, got {response:?}");
        // The stored body is older than both new responses, so the first one takes the place of the earlier.
        Oracle {
            before: first.clone(),
            after: oracle.after,
        }
        .assert_status_and_body(&response);
        assert_eq!(self.charges(), charges, "the replay has charged");
        response
    }

    /// Asserts a problem document of the adapter with this `type`.
    #[track_caller]
    pub(super) fn refuses(&self, request: &Message, status: u16, kind: &str) {
        let charges = self.charges();
        let response = self.send(request);
        response.assert_problem(status, &format!("urn:idem:http:problem:{kind}"));
        assert!(
            !response.is_replay() && !response.body.contains("new key"),
            "{response:?}"
        );
        assert_eq!(self.charges(), charges, "the refused request has charged");
    }

    /// The number of charges that the application with idemd has sent.
    pub(super) fn charges(&self) -> usize {
        self.provider.books().charges.len()
    }

    /// The derived id of the first charge.
    pub(super) fn charged_id(&self) -> String {
        self.provider.books().charges[0]["id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// The key of the only record.
    #[track_caller]
    pub(super) fn key(&self) -> Option<String> {
        let keys = self.call(&["KEYS", "*"]);
        let keys = Vec::from_iter(keys.as_items().unwrap().iter().map(text));
        assert!(keys.len() <= 1, "expected one record, found {keys:?}");
        keys.into_iter().next()
    }

    /// A field of INSPECT for the only record, or `missing`.
    #[track_caller]
    pub(super) fn field(&self, name: &str) -> String {
        let field = self
            .key()
            .and_then(|key| records::field(&self.server, &key, name));
        field.unwrap_or("missing".to_owned())
    }

    /// `missing`, `pending` or `completed`.
    #[track_caller]
    pub(super) fn state(&self) -> String {
        self.field("state")
    }

    /// Leaves an abandoned payment whose charge has reached the provider. The provider then approves again.
    pub(super) fn abandon(&mut self) {
        self.fail(PAYMENTS);
        self.end_hold();
    }

    /// Starts afresh, and leaves a request with an unknown outcome. The provider then approves again.
    pub(super) fn fail(&mut self, route: &str) {
        self.reset_with("crash", 500);
        assert_eq!(self.send(&self.request(route)).status(), 500);
        self.provider.books().answer = ("approve", 0);
    }

    /// Asserts that the owner of the only record has the marks of an HTTP request, then `further_marks`, and then its token.
    #[track_caller]
    pub(super) fn assert_marks(&self, further_marks: &str) {
        let start = match self.framework {
            Framework::Gateway => format!("idemd1:http-gateway-{further_marks}"),
            _ => format!("idemd1:http-{further_marks}"),
        };
        let owner = self.field("owner");
        let token = owner.strip_prefix(&start).and_then(|rest| rest.split_once('@'));
        assert!(
            token.is_some_and(|(token, _)| token.len() == 32),
            "expected {start}TOKEN@HOST:PID, got {owner}"
        );
    }

    /// The default hold lasts for minutes, so this ends that of the only record at once.
    pub(super) fn end_hold(&self) {
        self.replant(&self.field("owner"), Duration::ZERO);
    }

    /// Replaces the only record with an abandoned one of this owner and age.
    pub(super) fn replant(&self, owner: &str, age: Duration) {
        records::replant(&self.server, &self.key().unwrap(), owner, age);
    }

    /// The log of the process that serves `/payments`.
    pub(super) fn log(&self) -> String {
        self.covered[0].process.stderr()
    }

    /// The log of the process that serves this request.
    pub(super) fn log_for(&self, request: &Message) -> String {
        self.covering(request).process.stderr()
    }

    pub(super) fn end_of_log(&self) -> String {
        let log = self.log();
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(30)..].join("\n")
    }

    pub(super) fn call(&self, words: &[&str]) -> Reply {
        records::call(&self.server, words)
    }
}

fn url(address: SocketAddr) -> String {
    format!("redis://{address}")
}

#[track_caller]
fn call(address: SocketAddr, request: &Message) -> Message {
    Connection::open(address)
        .unwrap()
        .call(request)
        .expect("the application responds")
}
