//! The addresses of this node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use idem_replica::Address;

use crate::config::Options;

/// The address for this node's hello. Without a host, the primary uses the source address of the link.
pub(crate) fn announced_address(options: &Options, port: u16) -> String {
    announced(options, port).to_string()
}

fn announced(options: &Options, port: u16) -> Address {
    let mut address = options.own_address(port);
    if address.is_unspecified() {
        address.host.clear();
    }
    if !options.replica_announce_ip.is_empty() {
        address.host.clone_from(&options.replica_announce_ip);
    }
    if options.replica_announce_port != 0 {
        address.port = options.replica_announce_port;
    }
    address
}

/// Whether `address` names the server that listens on `port`. The check resolves no names, because DNS would block all
/// clients. A node that reaches itself under another name refuses the link.
pub(crate) fn is_own_address(address: &Address, options: &Options, port: u16) -> bool {
    let bind = options.bind;
    let host = address.host.as_str();
    let is_own_host = || match host.parse::<IpAddr>() {
        Ok(ip) if bind.is_unspecified() => {
            (ip.is_ipv4() || bind.is_ipv6()) && UdpSocket::bind((ip, 0)).is_ok()
        }
        Ok(ip) => ip == bind,
        Err(_) if host.eq_ignore_ascii_case("localhost") => {
            bind.is_unspecified() || bind == Ipv4Addr::LOCALHOST || bind == Ipv6Addr::LOCALHOST
        }
        Err(_) => bind.is_unspecified() && rustix::system::uname().nodename().to_bytes() == host.as_bytes(),
    };
    *address == announced(options, port) || (address.port == port && is_own_host())
}
