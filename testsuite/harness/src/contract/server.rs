//! The real binary as a target.

use std::time::Duration;

use idem_protocol::resp::value::Value;

use super::run::{Connection, Target};
use crate::nodes::Node;
use crate::process::Client;

impl Connection for Client {
    fn send(&mut self, args: &[&[u8]]) -> Result<(), String> {
        Client::send(self, args).map_err(|error| error.to_string())
    }

    fn receive(&mut self) -> Result<Value, String> {
        Client::receive(self).map_err(|error| error.to_string())
    }
}

impl Target for Node {
    type Connection = Client;

    fn connect(&mut self) -> Client {
        self.client()
    }

    fn idle(&mut self, time: Duration) {
        std::thread::sleep(time);
    }

    fn restart(&mut self) {
        self.kill_and_start();
    }
}
