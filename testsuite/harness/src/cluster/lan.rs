//! Real packet loss: each node has a network namespace, and veth pairs connect the namespaces to a bridge.
//!
//! The bridge has a namespace too, so the machine's own network does not change. The calling thread enters that
//! namespace until the drop. Threads that it starts meanwhile can reach the nodes as well.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;

use crate::nodes::Node;
use crate::process::namespace::Namespace;

const BRIDGE: &str =
    "ip link add name lan type bridge && ip address add 10.0.0.254/24 dev lan && ip link set dev lan up";

/// The namespaces of one cluster. Nodes are named by their index.
pub struct Lan {
    machines: Vec<(Namespace, Ipv4Addr)>,
    original: File,
    _switch: Namespace,
}

impl Lan {
    /// Changes the address and the options of nodes that have not started. Fails without `ip` or without root.
    pub fn connect(nodes: &mut [Node]) -> Result<Lan, String> {
        let switch = Namespace::network(BRIDGE)?;
        let mut machines = Vec::new();
        for (number, node) in (1..).zip(nodes) {
            let ip = Ipv4Addr::new(10, 0, 0, number);
            let machine = Namespace::network(&format!(
                "ip link add name eth0 type veth peer name port{number} netns {} && ip address add {ip}/24 dev eth0 && \
                 ip link set dev eth0 up && ip link set dev lo up",
                switch.pid()
            ))?;
            switch.run(&format!("ip link set dev port{number} master lan up"))?;
            node.address.set_ip(ip.into());
            node.options = node
                .options
                .clone()
                .option("bind", ip.to_string())
                .option("protected-mode", "no")
                .option("cluster-name", "idem")
                .through(machine.enter());
            machines.push((machine, ip));
        }
        let open =
            |process: &str| File::open(format!("/proc/{process}/ns/net")).map_err(|error| error.to_string());
        let original = open("thread-self")?;
        enter(&open(&switch.pid().to_string())?)
            .map_err(|error| format!("cannot enter a network namespace: {error}"))?;
        Ok(Lan {
            machines,
            original,
            _switch: switch,
        })
    }

    /// Loses all packets between two nodes. They go to an unused hardware address, so the sender gets no error.
    pub fn cut(&self, a: usize, b: usize) {
        for (source, target) in [(a, b), (b, a)] {
            let ip = self.machines[target].1;
            let script = format!("ip neighbour replace {ip} lladdr 02:00:00:00:00:01 dev eth0 nud permanent");
            self.machines[source]
                .0
                .run(&script)
                .expect("the interface exists");
        }
    }

    /// Removes all cuts.
    pub fn heal(&self) {
        for (machine, _) in &self.machines {
            machine
                .run("ip neighbour flush dev eth0 nud permanent")
                .expect("the interface exists");
        }
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        enter(&self.original).expect("the thread was in this namespace before");
    }
}

/// Moves the calling thread into `namespace`.
#[cfg(target_os = "linux")]
fn enter(namespace: &File) -> io::Result<()> {
    use std::os::fd::AsFd;

    Ok(rustix::thread::move_into_link_name_space(
        namespace.as_fd(),
        None,
    )?)
}

#[cfg(target_os = "macos")]
fn enter(_namespace: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
