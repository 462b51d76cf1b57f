//! Only a process that knows the cluster's secret can vote or acknowledge.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use idem_protocol::NodeId;
use idem_protocol::repl::{self, Hello, LinkKind, Message};
use idem_replica::follower::{Follower, FollowerStep};
use idem_replica::history::hello;
use idem_replica::receiver::Receiver;
use idem_replica::{LinkError, LinkHandle};
use idem_testsuite::cluster::{Cluster, Writers};
use idem_testsuite::nodes::{Node, options, text};
use idem_testsuite::site::Site;
use idem_testsuite::wait::{TIMEOUT, assert_within, wait_until};
use idem_transport::{
    Address, ClientAuth, Dialer, Handshake, Login, PeerAuth, Secrets, Stream, Tls, TlsFiles,
};
use rustix::process::Signal;

const FIRST: &str = "the first secret of the site";
const SECOND: &str = "the second secret of the site";

fn address(text: impl ToString) -> Address {
    text.to_string().parse().unwrap()
}

fn auth(own: &str, secrets: &str) -> PeerAuth {
    let secrets = Secrets::parse(secrets.as_bytes());
    PeerAuth::new(address(own), "idem", secrets.unwrap_or_default())
}

/// The hello of `node`, with an empty log.
fn posing_as(node: &Node, kind: LinkKind) -> Hello {
    let id = u128::from_str_radix(&node.info("cluster_node_id"), 16).unwrap();
    hello(NodeId(id.to_be_bytes()), kind, node.address.to_string(), None)
}

fn dial_peer_port(node: &Node, tls: Option<Tls>, secrets: &str) -> std::io::Result<Stream> {
    let dialer =
        Dialer::new(tls, Login::default()).to_peer_port(node.peer_port, &auth("stranger:1", secrets));
    let stream = dialer.open_link(&address(node.address), TIMEOUT, &|| false)?;
    stream.socket().set_nonblocking(false)?;
    stream.socket().set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn send_hello(stream: &mut Stream, hello: Hello) {
    let mut bytes = Vec::new();
    repl::encode(&Message::Hello(hello), &mut bytes);
    stream.write_all(&bytes).unwrap();
}

#[track_caller]
fn read_until_closed(stream: &mut impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    let ended = stream.read_to_end(&mut bytes);
    assert!(
        !ended.is_err_and(|error| error.kind() == ErrorKind::WouldBlock),
        "the link stays open"
    );
    bytes
}

#[test]
fn a_user_with_all_rights_can_neither_vote_nor_acknowledge() {
    let site = Site::create();
    let cluster = Cluster::three(&site.with_users(options()));
    let index = cluster.primary();
    let (primary, members) = (
        &cluster[index],
        cluster.others(index).map(|other| &cluster[other]),
    );
    let login = Login {
        user: "tester".into(),
        password: "tester".into(),
    };
    let dialer = Dialer::new(None, login);
    let connect = |hello| {
        let follower = Follower::new(hello);
        Receiver::connect(
            &address(primary.address),
            &dialer,
            follower,
            LinkHandle::new().unwrap(),
        )
        .unwrap()
    };
    let refusal = connect(posing_as(members[0], LinkKind::Voter)).next_step();
    assert!(
        matches!(&refusal, Err(LinkError::Refused(text)) if text.contains("only reads")),
        "{refusal:?}"
    );

    // The link ends at its first ack, and the member's own link is not replaced.
    for member in members {
        let mut link = connect(posing_as(member, LinkKind::Replica));
        assert!(matches!(link.next_step(), Ok(FollowerStep::FullResync(_))));
        wait_until("the link ends", || link.next_step().is_err());
    }
    primary.wait_for_log("has the id of a cluster node");
    assert!(!primary.server().stderr().contains("it has connected again"));
    assert!(
        !primary
            .ask("SET k v; CONFIG GET cluster-secret-file")
            .contains(FIRST)
    );
    assert!(
        primary
            .ask("CONFIG SET cluster-secret-file other")
            .contains("immutable")
    );
}

/// Runs both sides. `change` may alter each message on its way. Returns whether each side has accepted the other.
fn shake(mut sides: [Handshake; 2], mut change: impl FnMut(usize, &mut Vec<u8>)) -> [bool; 2] {
    let mut has_failed = [false; 2];
    for number in 0..4 {
        let (mut message, to) = (sides[number % 2].take_output(), 1 - number % 2);
        change(number, &mut message);
        for byte in message {
            if !has_failed[to] && sides[to].wanted_bytes() > 0 {
                has_failed[to] = sides[to].receive(&[byte]).is_err();
            }
        }
    }
    sides.map(|side| side.wanted_bytes() == 0)
}

fn sides(dialer: &str, acceptor: &str) -> [Handshake; 2] {
    [
        auth("a:1", dialer).handshake(Some(&address("b:1"))).unwrap(),
        auth("b:1", acceptor).handshake(None).unwrap(),
    ]
}

#[test]
fn a_handshake_succeeds_exactly_if_the_files_share_a_line() {
    let lines = [FIRST, SECOND, "the third secret of the site"];
    let pairs = lines
        .iter()
        .flat_map(|first| lines.map(|second| format!("{first}\n{second}")));
    let files = Vec::from_iter(pairs.chain(lines.map(str::to_owned)).chain([String::new()]));
    for (dialer, acceptor) in files
        .iter()
        .flat_map(|one| files.iter().map(move |other| (one, other)))
    {
        let is_shared = dialer == acceptor || dialer.lines().any(|line| acceptor.contains(line));
        let accepted = shake(sides(dialer, acceptor), |_, message| {
            assert!(!String::from_utf8_lossy(message).contains("secret"));
        });
        assert_eq!(accepted, [is_shared; 2], "{dialer:?} and {acceptor:?}");
    }
}

#[test]
fn a_changed_replayed_reflected_or_relayed_handshake_fails() {
    let (both, mut recorded) = (format!("{SECOND}\n{FIRST}"), Vec::new());
    assert_eq!(
        shake(sides(&both, FIRST), |_, message| recorded.push(message.clone())),
        [true; 2]
    );
    for (number, message) in recorded.iter().enumerate() {
        // The first of the dialer's two proofs is for a secret that the acceptor lacks.
        for position in if number == 2 { 32 } else { 0 }..message.len() {
            let flip = |at, message: &mut Vec<u8>| {
                message
                    .iter_mut()
                    .skip(position)
                    .take(usize::from(at == number))
                    .for_each(|byte| *byte ^= 1)
            };
            assert_eq!(
                shake(sides(&both, FIRST), flip),
                [false, number == 3],
                "byte {position} of message {number}"
            );
        }
    }
    assert_eq!(
        shake(sides(&both, FIRST), |at, message| message
            .clone_from(&recorded[at])),
        [false; 2]
    );

    let mut proofs = Vec::new();
    let reflect = |at, message: &mut Vec<u8>| match at {
        2 => proofs.clone_from(message),
        3 => message.clone_from(&proofs),
        _ => {}
    };
    assert!(!shake(sides(FIRST, FIRST), reflect)[0]);

    // A process at b:1 passes the bytes to c:1, with or without its own address in the greeting.
    for host in *b"bc" {
        let relayed = [
            sides(FIRST, FIRST).into_iter().next().unwrap(),
            auth("c:1", FIRST).handshake(None).unwrap(),
        ];
        let rename = |at, message: &mut Vec<u8>| {
            message
                .iter_mut()
                .rev()
                .skip(2)
                .take(usize::from(at == 1))
                .for_each(|byte| *byte = host)
        };
        assert_eq!(shake(relayed, rename), [false; 2]);
    }
}

#[test]
fn a_node_with_a_wrong_secret_is_rejected_and_each_side_logs_it_once() {
    let (site, other_site) = (Site::create(), Site::create());
    let mut nodes = Cluster::nodes(&site.with_users(options()));
    nodes[2] = Node::new("node-2", other_site.with_users(options()));
    let mut cluster = Cluster::of(nodes);
    fs::write(&other_site.secret_file, SECOND).unwrap();
    cluster.nodes.iter_mut().for_each(Node::start);
    let count = |node: &Node| {
        let log = node.server().stderr();
        log.lines()
            .filter(|line| line.contains("WARN") && line.contains("do not share a secret"))
            .count()
    };
    // This line follows after several more attempts.
    for node in &cluster.nodes {
        wait_until("the node names the missing peer", || {
            node.server()
                .stderr()
                .lines()
                .any(|line| line.contains("waiting for") && line.contains("a secret"))
        });
    }
    wait_until("all rejections are logged", || count(&cluster[2]) >= 2);
    assert_eq!(cluster.nodes.each_ref().map(count), [1, 1, 2]);
    assert_eq!(cluster[0].info("cluster_state"), "forming");

    fs::write(&other_site.secret_file, FIRST).unwrap();
    cluster[2].server().signal(Signal::HUP);
    cluster.wait_until_whole();
}

fn reload_secret(node: &Node) {
    let reloads = || node.server().stderr().matches("the cluster secret").count();
    let before = reloads();
    node.server().signal(Signal::HUP);
    wait_until("the node has read the file", || reloads() > before);
}

#[test]
#[ignore = "slow"]
fn a_rotation_keeps_the_primary_and_closes_the_links_of_the_old_secret() {
    let site = Site::create();
    let cluster = Cluster::three(&site.with_users(options().spilling()));
    let (primary, writers) = (cluster.primary(), Writers::start(&cluster));
    let epoch = cluster[primary].info("cluster_epoch");
    let steal = |kind| {
        let mut stream = dial_peer_port(&cluster[primary], None, FIRST).unwrap();
        send_hello(
            &mut stream,
            hello(NodeId([7; 16]), kind, "stranger:1".into(), None),
        );
        stream.read_exact(&mut [0]).unwrap();
        stream
    };
    let mut stolen = [LinkKind::Voter, LinkKind::Replica].map(steal);
    let mut late = dial_peer_port(&cluster[primary], None, FIRST).unwrap();
    let files = [
        format!("{FIRST}\n{SECOND}\n"),
        "short\n".to_owned(),
        SECOND.to_owned(),
    ];
    for file in &files {
        fs::write(&site.secret_file, file).unwrap();
        for node in &cluster.nodes {
            reload_secret(node);
            writers.advance();
        }
    }
    cluster[primary].wait_for_log("at least 16 characters");
    // This link has proven the old secret before the rotation.
    let mut bytes = Vec::new();
    repl::encode(
        &Message::Hello(hello(NodeId([7; 16]), LinkKind::Voter, "stranger:1".into(), None)),
        &mut bytes,
    );
    let _ = late.write_all(&bytes);
    assert!(read_until_closed(&mut late).is_empty());
    for stream in &mut stolen {
        read_until_closed(stream);
    }
    assert_eq!(
        dial_peer_port(&cluster[primary], None, FIRST).unwrap_err().kind(),
        ErrorKind::PermissionDenied
    );
    // The node closes a silent link after five seconds anyway. Only an earlier end shows the effect of the rotation.
    assert_within("closing a voter's link", Duration::from_secs(4), || {
        fs::write(&site.secret_file, format!("{SECOND}\n{FIRST}\n")).unwrap();
        reload_secret(&cluster[primary]);
        let (opened, mut stream) = (Instant::now(), steal(LinkKind::Voter));
        fs::write(&site.secret_file, SECOND).unwrap();
        reload_secret(&cluster[primary]);
        read_until_closed(&mut stream);
        opened.elapsed()
    });
    assert_eq!(cluster[primary].info("cluster_epoch"), epoch);
    writers.finish(&cluster);
}

#[test]
fn a_node_with_another_cluster_name_is_rejected() {
    let mut cluster = Cluster::three(&options());
    let primary = cluster.primary();
    let [odd, _] = cluster.others(primary);
    cluster[odd].options = cluster[odd].options.clone().option("cluster-name", "typo");
    cluster[odd].kill_and_start();
    cluster[odd].wait_for_log(r#"its cluster-name is "idem", and this node's is "typo""#);
    cluster[primary].wait_for_log(r#"its cluster-name is "typo""#);
    assert_ne!(cluster[odd].info("cluster_state"), "ok");
}

#[test]
fn passwords_require_a_secret() {
    let mut cluster = Cluster::of(Cluster::nodes(&options()));
    let (node, missing) = (&cluster[0], cluster[0].dir.path().join("missing"));
    for (name, value, code) in [
        ("requirepass", "p".as_ref(), 64),
        ("cluster-secret-file", missing.as_path(), 2),
    ] {
        let failure = node.refused_start_with(&node.options.clone().option(name, value));
        assert!(
            failure.code() == code && failure.stderr.contains("cluster-secret-file"),
            "{failure:?}"
        );
    }
    cluster[0].start();
    for command in [
        "CONFIG SET requirepass p",
        "ACL SETUSER default >p",
        "ACL SETUSER default off",
    ] {
        assert!(
            cluster[0].ask(command).contains("cluster-secret-file"),
            "{command}"
        );
    }
}

#[test]
fn the_peer_port_requires_a_certificate_even_if_clients_need_none() {
    let site = Site::create();
    let mut cluster = Cluster::of(Cluster::nodes(&site.options().option("tls-auth-clients", "no")));
    cluster[0].start();
    let files = TlsFiles {
        ca: Some(site.identity.ca.clone()),
        ..TlsFiles::default()
    };
    for tls in [None, Some(Tls::load(files, ClientAuth::Off).unwrap())] {
        assert!(dial_peer_port(&cluster[0], tls, FIRST).is_err());
    }
    cluster[0].wait_for_log("sent no certificate");
    dial_peer_port(&cluster[0], Some(site.identity.tls()), FIRST).unwrap();
}

#[test]
fn strangers_garbage_and_other_versions_do_not_disturb_the_nodes() {
    let mut cluster = Cluster::three(&options());
    let primary = cluster.primary();
    let connect = || TcpStream::connect(cluster[primary].peer_address()).unwrap();
    for garbage in [
        &b"*1\r\n$4\r\nPING\r\n"[..],
        b"IDEMPEER\x02",
        &[0x16, 3, 1],
        &[0xff; 50],
    ] {
        let mut stream = connect();
        stream.write_all(garbage).unwrap();
        read_until_closed(&mut stream);
    }
    cluster[primary].wait_for_log("the peer port is not for clients");
    cluster[primary].wait_for_log("its peer protocol has version 2");

    let mut stream = dial_peer_port(&cluster[primary], None, "").unwrap();
    let newer = Hello {
        format: 2,
        ..posing_as(&cluster[primary], LinkKind::Voter)
    };
    send_hello(&mut stream, newer);
    let answer = read_until_closed(&mut stream);
    assert!(matches!(repl::decode(&answer), Ok(Some((Message::Hello(_), size))) if size == answer.len()));

    // A member gets past silent strangers on the peer port, and needs no room on the client port.
    let _silent: Vec<_> = (0..100).map(|_| connect()).collect();
    let mut only_client = cluster[primary].client();
    assert_eq!(text(&only_client.ask("CONFIG SET maxclients 1")), "OK");
    assert_eq!(cluster[primary].ask("PING"), "-ERR max number of clients reached");
    let [member, _] = cluster.others(primary);
    cluster[member].kill_and_start();
    cluster[member].wait_for("cluster_state", "ok");
}
