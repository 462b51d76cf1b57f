//! Names for the nodes, in a private `/etc/hosts` that the C library's resolver reads.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::NameFault;
use crate::nodes::Node;
use crate::process::namespace::Namespace;
use crate::testdir::TestDir;

const NAMES: &str = "node-0.test node-1.test node-2.test";
/// The nodes listen here. The resolver sorts 127.0.0.1 before this address.
const LIVE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

const MOUNT: &str = "echo 'hosts: files' >\"$1/nsswitch\" && mount --bind \"$1/nsswitch\" /etc/nsswitch.conf && \
                     mount --bind \"$1/hosts\" /etc/hosts && mkfifo \"$1/pipe\"";

pub(super) struct Hosts {
    namespace: Namespace,
    dir: TestDir,
    entries: String,
    _dead_addresses: Vec<(Socket, Vec<TcpStream>)>,
}

impl Hosts {
    /// Changes nodes that have not started. Also returns their entries for `cluster-nodes`.
    pub(super) fn create(
        nodes: &mut [Node; 3],
        has_dead_address: bool,
    ) -> Result<(Hosts, Vec<String>), String> {
        let dir = TestDir::new("hosts", 1);
        let dead = if has_dead_address {
            format!("127.0.0.1 {NAMES}\n")
        } else {
            String::new()
        };
        let entries = format!("{dead}{LIVE} {NAMES}\n");
        fs::write(dir.path().join("hosts"), &entries).expect("the test directory is writable");
        let namespace = Namespace::new(MOUNT, &[dir.path().as_os_str()])?;
        let mut addresses = Vec::new();
        let mut dead_addresses = Vec::new();
        for (node, name) in nodes.iter_mut().zip(NAMES.split(' ')) {
            dead_addresses.extend(has_dead_address.then(|| drop_packets_at(node.peer_address())));
            node.address.set_ip(LIVE.into());
            // Without this variable, the resolver returns only a name's first line.
            let options = node
                .options
                .clone()
                .env("RESOLV_MULTI", "on")
                .through(namespace.enter());
            node.options = options
                .option("bind", LIVE.to_string())
                .option("cluster-name", "idem");
            addresses.push(format!("{name}:{}@{}", node.address.port(), node.peer_port));
        }
        Ok((
            Hosts {
                namespace,
                dir,
                entries,
                _dead_addresses: dead_addresses,
            },
            addresses,
        ))
    }

    pub(super) fn apply(&self, fault: NameFault) -> Result<(), String> {
        let dir = self.dir.path().display();
        match fault {
            NameFault::Failing => self.namespace.run(": >/etc/hosts"),
            // Opening a pipe without a writer blocks.
            NameFault::Slow => self
                .namespace
                .run(&format!("mount --bind '{dir}/pipe' /etc/hosts")),
            NameFault::DeadAddress => Ok(()),
        }
    }

    /// Makes lookups work again. A dead address stays.
    pub(super) fn heal(&self) -> Result<(), String> {
        let dir = self.dir.path();
        fs::write(dir.join("hosts"), &self.entries).expect("the test directory is writable");
        let release = format!(": <>'{}/pipe'", dir.display());
        self.namespace.run(&format!(
            "if [ -p /etc/hosts ]; then umount -l /etc/hosts && {release}; fi"
        ))
    }
}

/// The kernel ignores connection requests to a listener whose queue is full.
fn drop_packets_at(address: SocketAddr) -> (Socket, Vec<TcpStream>) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket is available");
    socket.set_reuse_address(true).expect("TCP has this option");
    socket
        .bind(&address.into())
        .and_then(|()| socket.listen(0))
        .expect("the port is reserved");
    let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(100)).ok();
    (socket, std::iter::from_fn(connect).collect())
}
