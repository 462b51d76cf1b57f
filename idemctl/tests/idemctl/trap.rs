//! A proxy that stops at one command, so that a test can inject its fault at exactly that step.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use idem_harness::wait::TIMEOUT;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Moment {
    /// The server has not seen the command.
    Before,
    /// The server has accepted the command, and the client has not seen the reply.
    After,
}

/// What becomes of the stopped command or reply.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fate {
    Delivered,
    /// The client gets an error instead.
    Refused,
    /// The connection closes.
    Cut,
}

/// Whether a command is the one to stop at. Its words have spaces between them.
pub(crate) type Matcher = fn(&str) -> bool;

struct Trigger {
    matches: Matcher,
    moment: Moment,
    stopped: Sender<Sender<Fate>>,
}

type Armed = Arc<Mutex<Option<Trigger>>>;

pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    armed: Armed,
}

pub(crate) struct Trap(Receiver<Sender<Fate>>);

impl Trap {
    /// Waits until the proxy has stopped. The proxy continues when it gets the fate.
    pub(crate) fn wait(self) -> Sender<Fate> {
        self.0.recv_timeout(TIMEOUT).expect("the command is sent")
    }
}

impl Proxy {
    pub(crate) fn to(server: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy {
            address: listener.local_addr().unwrap(),
            armed: Armed::default(),
        };
        let armed = Arc::clone(&proxy.armed);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if let Ok(server) = TcpStream::connect(server) {
                    relay(client, server, Arc::clone(&armed));
                }
            }
        });
        proxy
    }

    pub(crate) fn trap(&self, matches: Matcher, moment: Moment) -> Trap {
        let (stopped, receiver) = channel();
        *self.armed.lock().unwrap() = Some(Trigger {
            matches,
            moment,
            stopped,
        });
        Trap(receiver)
    }
}

impl Trigger {
    fn stop(self) -> Fate {
        let (sender, fate) = channel();
        self.stopped.send(sender).unwrap();
        fate.recv().unwrap_or(Fate::Cut)
    }
}

/// idemctl waits for each reply, so one read has one command or one short reply.
fn relay(client: TcpStream, server: TcpStream, armed: Armed) {
    let awaits_reply = Armed::default();
    let [client, server] = [client, server].map(|stream| {
        stream.set_nodelay(true).unwrap();
        Arc::new(stream)
    });
    let on_reply = {
        let armed = Arc::clone(&armed);
        let awaits_reply = Arc::clone(&awaits_reply);
        move |reply: &[u8]| {
            let Some(trigger) = awaits_reply.lock().unwrap().take() else {
                return Fate::Delivered;
            };
            if !reply.starts_with(b"-") {
                return trigger.stop();
            }
            *armed.lock().unwrap() = Some(trigger);
            Fate::Delivered
        }
    };
    let on_command = move |command: &[u8]| {
        let text = String::from_utf8_lossy(command);
        let words = Vec::from_iter(text.lines().filter(|line| !line.starts_with(['*', '$']))).join(" ");
        let trigger = armed.lock().unwrap().take_if(|trigger| (trigger.matches)(&words));
        match trigger {
            Some(trigger) if trigger.moment == Moment::Before => trigger.stop(),
            trigger => {
                *awaits_reply.lock().unwrap() = trigger;
                Fate::Delivered
            }
        }
    };
    let ends = (Arc::clone(&client), Arc::clone(&server));
    thread::spawn(move || copy(&ends.0, &ends.1, &ends.0, on_command));
    thread::spawn(move || copy(&server, &client, &client, on_reply));
}

fn copy(mut from: &TcpStream, mut to: &TcpStream, mut client: &TcpStream, judge: impl Fn(&[u8]) -> Fate) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let written = match judge(&buffer[..count]) {
            Fate::Delivered => to.write_all(&buffer[..count]),
            Fate::Refused => client.write_all(b"-MISCONF injected\r\n"),
            Fate::Cut => break,
        };
        if written.is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Write);
    let _ = from.shutdown(Shutdown::Both);
}
