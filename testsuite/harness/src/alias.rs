//! An address that stands for a host name: each new connection goes to the current target, and stays there.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

/// A proxy that runs until the test process ends.
pub struct Alias {
    /// The address for clients.
    pub address: SocketAddr,
    target: Arc<Mutex<SocketAddr>>,
}

impl Alias {
    /// Listens on a free port.
    pub fn of(target: SocketAddr) -> Alias {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("the listener is bound");
        let target = Arc::new(Mutex::new(target));
        let current = Arc::clone(&target);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let target = *current.lock().unwrap_or_else(PoisonError::into_inner);
                // A failure closes the client's connection.
                let _ = connect(client, target);
            }
        });
        Alias { address, target }
    }

    /// Changes the target of later connections.
    pub fn point_to(&self, target: SocketAddr) {
        *self.target.lock().unwrap_or_else(PoisonError::into_inner) = target;
    }
}

fn connect(client: TcpStream, target: SocketAddr) -> std::io::Result<()> {
    let server = TcpStream::connect(target)?;
    for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut from, &mut to);
            to.shutdown(Shutdown::Both)
        });
    }
    Ok(())
}
