//! Options, ports and the socket file.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use idem_server::config::{self, Flags};
use idem_testsuite::process::{Idemd, IdemdOptions};
use idem_testsuite::wait::wait_until;
use socket2::{Domain, SockAddr, Socket, Type};

use super::support::{Setup, assert_contains, logged, ok, ping, tls_address};

#[test]
fn contradictory_or_exposed_options_are_refused() {
    for (line, expected) in [
        ("--port off", "both off"),
        ("--port off --unixsocket s", "valid []"),
        (
            "--port off --unixsocket s --replicaof a:1",
            "needs port or tls-port",
        ),
        (
            "--port 0 --unixsocket s",
            "valid [\"port 0 opens a plaintext port",
        ),
        ("--tls-port 7", "needs tls-cert-file"),
        ("--tls-key-file k", "need each other"),
        ("--tls-replication", "needs tls-ca-cert-file"),
        ("TLS", "needs tls-ca-cert-file"),
        ("TLS --tls-auth-clients no", "valid []"),
        ("CA", "nothing is encrypted"),
        ("TLS CA --port 7", "are equal"),
        ("TLS CA --port 0", "valid [\"port 0 opens a plaintext port"),
        ("TLS CA --port 0 --bind :: --protected-mode no", "refused: port 0"),
        ("TLS CA --bind ::", "refused: bind"),
        (
            "TLS CA --bind :: --port off --tls-auth-clients optional",
            "refused: bind",
        ),
        ("TLS CA --bind :: --port off", "valid []"),
        (
            "TLS CA --port off --cluster-nodes 127.0.0.1:7,b:7,c:7",
            "needs tls-replication",
        ),
        (
            "TLS CA --tls-replication --cluster-name n --cluster-nodes 127.0.0.1:7,b:7,c:7",
            "valid",
        ),
        ("--unixsocketperm 778", "not an octal mode"),
        ("--unixsocketperm 1777", "not an octal mode"),
    ] {
        let line = format!("idemd {line}")
            .replace("TLS", "--tls-port 7 --tls-cert-file c --tls-key-file k")
            .replace("CA", "--tls-ca-cert-file a");
        let outcome = match config::load(&Flags::parse(line.split(' ')).unwrap()) {
            Ok(options) => format!("valid {:?}", config::warnings(&options)),
            Err(error) => format!("refused: {error}"),
        };
        assert!(outcome.contains(expected), "{line}: {outcome}");
    }
}

#[track_caller]
fn check_refused(setup: &Setup, code: i32, message: &str) {
    let dir = setup.dir.path().join("refused");
    let failure = Idemd::try_start(&dir, &setup.options()).expect_err("the start is refused");
    assert_contains(&failure.stderr, message);
    assert_eq!((failure.code(), dir.exists()), (code, false));
}

#[test]
fn port_off_leaves_only_tls_and_a_missing_key_stops_the_start() {
    let setup = Setup::new();
    let server = Idemd::start(&setup.dir.data(), &setup.options().port_off());
    assert_eq!(server.address(), tls_address(&server));
    assert_contains(&ping(server.address(), None), "requires TLS");
    assert_eq!(
        setup.connect(&server).info("tcp_port"),
        u64::from(server.address().port())
    );
    server.stop();
    fs::remove_file(&setup.server.key).unwrap();
    check_refused(&setup, 2, "server.key: No such file");
}

#[test]
fn only_a_single_node_runs_without_tcp() {
    let (setup, tcp) = (Setup::new(), IdemdOptions::default().small_files());
    let options = tcp.clone().port_off().option("unixsocket", &setup.socket);
    let server = Idemd::start(&setup.dir.data(), &options);
    let mut client = setup.connect_unix();
    assert_eq!((server.address().port(), client.info("tcp_port")), (0, 0));
    assert_eq!(client.ask("SET k v"), ok());
    assert_contains(
        &format!("{:?}", client.ask("REPLICAOF 127.0.0.1 1")),
        "needs port",
    );
    server.stop();

    let server = Idemd::start(&setup.dir.data(), &tcp);
    assert_eq!(server.client().ask("REPLICAOF 127.0.0.1 1"), ok());
    server.stop();
    let failure = Idemd::try_start(&setup.dir.data(), &options).unwrap_err();
    assert_contains(&failure.stderr, "needs port");
}

#[test]
fn only_a_stale_socket_file_is_replaced() {
    let setup = Setup::new();
    let mode = || fs::metadata(&setup.socket).unwrap().permissions().mode() & 0o777;
    let server = setup.start(&[]);
    assert_eq!(mode(), 0o700);
    check_refused(&setup, 1, "another process uses the socket");
    let info = setup.connect_unix().ask("CLIENT INFO");
    assert_contains(&String::from_utf8_lossy(info.as_bytes().unwrap()), "flags=U");
    server.sigkill();
    let server = setup.start(&[("unixsocketperm", "660")]);
    assert_eq!(mode(), 0o660);
    server.stop();
    assert!(!setup.socket.exists());

    let server = setup.start(&[]);
    fs::remove_file(&setup.socket).unwrap();
    fs::write(&setup.socket, "foreign").unwrap();
    server.stop();
    check_refused(&setup, 1, "is not a socket");
    fs::remove_file(&setup.socket).unwrap();

    // A starting server has bound its socket, but does not listen yet.
    let recovering = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
    recovering.bind(&SockAddr::unix(&setup.socket).unwrap()).unwrap();
    check_refused(&setup, 1, "another process uses the socket");
}

#[test]
fn the_listeners_survive_a_restart_inside_the_process() {
    let setup = Setup::new();
    let primary = Idemd::start(
        &setup.dir.path().join("primary"),
        &IdemdOptions::default().small_files(),
    );
    assert_eq!(primary.client().ask("SET k v"), ok());
    let server = setup.start(&[]);
    assert_eq!(
        server
            .client()
            .ask(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port())),
        ok()
    );
    logged(&server, "ready addr=", 2);
    for mut client in [setup.connect(&server), setup.connect_unix()] {
        wait_until("the replica has the key", || {
            client.ask("GET k").as_bytes() == Some(b"v")
        });
    }
}
