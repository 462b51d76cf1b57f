//! A burst of new connections does not stall the connected clients.

use std::net::TcpStream;

use idem_testsuite::nodes::{Node, receive};

use super::support::{Setup, tls_address};

#[test]
fn a_command_overtakes_a_queue_of_new_connections() {
    // The limits allow several slices of the listener before the command.
    for (is_tls, clients_max) in [(false, 50), (true, 7)] {
        let setup = Setup::new();
        let node = Node::primary(setup.options());
        let address = if is_tls {
            tls_address(node.server())
        } else {
            node.address
        };
        let mut client = node.client();
        client.ask("PING");
        node.pause();
        let _queued: Vec<_> = (0..100).map(|_| TcpStream::connect(address).unwrap()).collect();
        client.send(&[b"CLIENT", b"LIST"]).unwrap();
        node.resume();
        let clients = receive(&mut client, 1).matches("laddr=").count();
        assert!(
            (1..=clients_max).contains(&clients),
            "{clients} clients, TLS: {is_tls}"
        );
    }
}
