//! Real proxies between the gateway and its backend.

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use idem_harness::nodes::reserve_port;
use idem_harness::process::kill::Process;
use idem_harness::wait::wait_until;
use tempfile::TempDir;

use crate::backend::Scripted;
use crate::support::{Gateway, store};
use idem_harness::http::Message;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Caddy,
    /// It reads the whole request first. Otherwise Caddy 2.6 sometimes cuts off an early response, also without the gateway.
    BufferingCaddy,
    /// With the guide's block.
    Nginx,
    DefaultNginx,
}

/// All kinds reuse their connections to the backend, and otherwise have their default settings.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    _process: Process,
    _dir: TempDir,
}

impl Proxy {
    /// Panics if the program is not installed.
    pub(crate) fn start(kind: Kind, backend: SocketAddr) -> Proxy {
        let ((_port, address), dir) = (reserve_port(), TempDir::new().unwrap());
        let settings = match kind {
            Kind::Nginx => {
                let mut blocks = include_str!("../../../docs/guides/gateway.md").split("```");
                blocks.find_map(|block| block.strip_prefix("nginx\n")).unwrap()
            }
            Kind::BufferingCaddy => "vars body {http.request.body}",
            Kind::Caddy => "",
            Kind::DefaultNginx => "location / { proxy_pass http://backend; }",
        };
        let (words, config) = match kind {
            Kind::Caddy | Kind::BufferingCaddy => (
                "caddy run --adapter caddyfile --config config",
                format!(
                    "{{\nadmin off\n}}\n:{} {{\nbind 127.0.0.1\n{settings}\nreverse_proxy {backend}\n}}\n",
                    address.port()
                ),
            ),
            Kind::Nginx | Kind::DefaultNginx => (
                "nginx -e stderr -p . -c config",
                format!(
                    "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; \
                     client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t; \
                     upstream backend {{ server {backend}; keepalive 4; }} server {{ listen {address}; {settings} \
                     proxy_http_version 1.1; proxy_set_header Connection ''; \
                     proxy_set_header Host $http_host; proxy_buffer_size 8k; }} }}"
                ),
            ),
        };
        std::fs::write(dir.path().join("config"), config).unwrap();
        let (program, arguments) = words.split_once(' ').unwrap();
        let mut command = Command::new(program);
        command
            .args(arguments.split(' '))
            .current_dir(&dir)
            .stderr(Stdio::null());
        command.envs(["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|name| (name, dir.path())));
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("this test needs {program}: {error}"));
        let _process = Process::new(child);
        wait_until("the proxy listens", || TcpStream::connect(address).is_ok());
        Proxy {
            address,
            _process,
            _dir: dir,
        }
    }
}

/// The backend acts on a reused connection, and closes it without a response.
#[test]
#[ignore = "needs nginx and Caddy"]
fn a_proxy_behind_the_gateway_does_not_repeat_a_request() {
    let store = store();
    for (kind, method, flags) in [
        (Kind::Caddy, "POST", ""),
        (Kind::Caddy, "DELETE", ""),
        (Kind::DefaultNginx, "POST", ""),
        (Kind::DefaultNginx, "PUT", ""),
        (Kind::Nginx, "PUT", ""),
        (Kind::Nginx, "DELETE", ""),
        (Kind::Caddy, "POST", "--forward-key"),
    ] {
        let backend = Scripted::start();
        let proxy = Proxy::start(kind, backend.address);
        let gateway = Gateway::start(&store, proxy.address, flags);
        let mut client = gateway.connect();
        client
            .write(Message::post("/", "k", "").method("GET").encode())
            .unwrap();
        let mut server = backend.accept();
        server
            .read()
            .and_then(|_| server.write("HTTP/1.1 204 X\r\n\r\n"))
            .unwrap();
        assert_eq!(client.read().unwrap().status(), 204);
        let request = Message::post("/", &format!("{kind:?}{method}{flags}"), "").method(method);
        client
            .write(request.set("x-idempotency-key", "k").encode())
            .unwrap();
        server.read().unwrap();
        drop(server);
        // The second request shows that this set-up provokes the fault.
        if !flags.is_empty() {
            assert!(backend.answer("").header("idempotency-key").is_some());
        } else if (kind, method) == (Kind::DefaultNginx, "PUT") {
            backend.answer("");
        }
        assert_eq!(client.read().unwrap().status(), 502);
        backend.assert_idle();
    }
}
