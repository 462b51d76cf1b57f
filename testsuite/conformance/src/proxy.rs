//! A proxy that records IDEM commands, and injects a fault into chosen ones.
//!
//! Each connection has one command in flight, so each reply belongs to a known command. A delay thus also delays the
//! later commands of a multiplexed connection.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use idem_harness::wait::wait_until;
use idem_protocol::resp::decode::{DecodeStep, Decoder, Limits};
use idem_protocol::resp::value::ReplyDecoder;
use rustix::event::{PollFd, PollFlags, poll};

/// What happens to one command.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// The connection closes, and the server gets nothing.
    LoseCommand,
    /// The server runs the command, and the connection closes without the reply.
    LoseReply,
    /// The server gets nothing more from this connection, which stays open.
    Silence,
    /// The client gets these bytes, and the server gets nothing.
    Reply(String),
    /// The proxy waits before the command, and again before the reply.
    Delay(Duration, Duration),
    /// The server runs the command twice, and the client gets the second reply.
    Repeat,
    /// The reply, an array, gets three further elements of different types, as from a later server.
    Lengthen,
}

impl Fault {
    pub(crate) fn refuse(error: &str) -> Fault {
        Fault::Reply(format!("-{error}\r\n"))
    }
}

/// `IDEM key action …` or `IDEMSCAN …`, as a client has sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Command(pub(crate) Vec<Vec<u8>>);

impl Command {
    pub(crate) fn word(&self, index: usize) -> String {
        String::from_utf8_lossy(&self.0[index]).into_owned()
    }

    /// The action, such as `BEGIN`, or `IDEMSCAN`.
    pub(crate) fn name(&self) -> String {
        let is_action = self.0[0].eq_ignore_ascii_case(b"IDEM");
        self.word(if is_action { 2 } else { 0 }).to_uppercase()
    }

    pub(crate) fn owner(&self) -> String {
        self.word(4)
    }

    /// The arguments after the owner.
    pub(crate) fn rest(&self) -> String {
        Vec::from_iter((5..self.0.len()).map(|index| self.word(index))).join(" ")
    }

    /// A BEGIN's `ttl_ms` and options in a fixed order, without the value of AGE: `60000 HOLD 5000 KEEP AGE`.
    pub(crate) fn terms(&self) -> String {
        let hold = self.after("HOLD").map(|hold_ms| format!("HOLD {hold_ms}"));
        let flags = ["KEEP", "SLIDING", "AGE", "RETRYABLE", "FENCE"].map(str::to_owned);
        let flags = flags.into_iter().filter(|flag| self.position(flag).is_some());
        Vec::from_iter([self.word(5)].into_iter().chain(hold).chain(flags)).join(" ")
    }

    /// The value of a BEGIN's AGE.
    #[track_caller]
    pub(crate) fn age_ms(&self) -> u64 {
        self.after("AGE").expect("BEGIN has AGE").parse().unwrap()
    }

    fn position(&self, option: &str) -> Option<usize> {
        (6..self.0.len()).find(|index| self.word(*index) == option)
    }

    /// The value of a BEGIN's option.
    pub(crate) fn after(&self, option: &str) -> Option<String> {
        self.position(option).map(|index| self.word(index + 1))
    }
}

#[derive(Debug)]
struct Rule {
    name: String,
    fault: Fault,
    is_lasting: bool,
    has_fired: bool,
}

#[derive(Default)]
struct State {
    rules: Vec<Rule>,
    commands: Vec<Command>,
    targets: Vec<SocketAddr>,
    clients: Vec<TcpStream>,
    /// The number of calls to [`Proxy::forget_connections`].
    generation: u64,
    /// Each command holds a clone from before it is recorded until the proxy has finished with it.
    in_flight: Arc<()>,
}

/// The faults and the record of one case, for any number of nodes. Its listeners run until the process ends.
#[derive(Clone, Default)]
pub struct Proxy(Arc<Mutex<State>>);

impl Proxy {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a new address that leads to `target`.
    pub fn listen(&self, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, proxy, mut state) = (listener.local_addr().unwrap(), self.clone(), self.state());
        let index = state.targets.len();
        state.targets.push(target);
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let (proxy, mut state) = (proxy.clone(), proxy.state());
                let target = state.targets[index];
                state.clients.extend(client.try_clone());
                std::thread::spawn(move || {
                    drop(proxy.serve(&mut client, target));
                    drop(client.shutdown(Shutdown::Both));
                });
            }
        });
        address
    }

    /// Leads the first address to another server, as a host name that moves. Closes all connections.
    pub fn point_to(&self, target: SocketAddr) {
        let mut state = self.state();
        state.targets[0] = target;
        for client in state.clients.drain(..) {
            drop(client.shutdown(Shutdown::Both));
        }
    }

    /// Acts as a relay that has lost its state. A client learns that its connection is gone only when it sends a command.
    pub(crate) fn forget_connections(&self) {
        self.state().generation += 1;
    }

    /// The number of connections since the last [`Proxy::point_to`].
    pub(crate) fn connections(&self) -> usize {
        self.state().clients.len()
    }

    /// Injects `fault` into one command with this [name](Command::name), after the faults that were added earlier.
    pub(crate) fn once(&self, name: &str, fault: Fault) {
        self.add(name, fault, false);
    }

    /// Injects `fault` into every such command, until [`Proxy::heal`].
    pub(crate) fn always(&self, name: &str, fault: Fault) {
        self.add(name, fault, true);
    }

    fn add(&self, name: &str, fault: Fault, is_lasting: bool) {
        self.state().rules.push(Rule {
            name: name.to_owned(),
            fault,
            is_lasting,
            has_fired: false,
        });
    }

    /// Asserts that every fault has fired, and removes the lasting ones.
    #[track_caller]
    pub(crate) fn heal(&self) {
        let rules = std::mem::take(&mut self.state().rules);
        assert!(
            rules.iter().all(|rule| rule.has_fired),
            "a fault has not fired: {rules:?}"
        );
    }

    /// The recorded commands with this name, or all of them for an empty name.
    pub(crate) fn commands(&self, name: &str) -> Vec<Command> {
        let mut commands = self.state().commands.clone();
        commands.retain(|command| name.is_empty() || command.name() == name);
        commands
    }

    /// Waits until the library has sent `count` such commands, and none is still on its way to the server.
    /// A command of the case itself could otherwise overtake the last one.
    #[track_caller]
    pub(crate) fn wait_for(&self, name: &str, count: usize) {
        let description = format!("the library has sent {name} {count} times");
        wait_until(&description, || {
            self.commands(name).len() >= count && Arc::strong_count(&self.state().in_flight) == 1
        });
    }

    /// Clears the record, and returns its names with spaces between them.
    pub(crate) fn take(&self) -> String {
        Vec::from_iter(self.state().commands.drain(..).map(|command| command.name())).join(" ")
    }

    fn serve(&self, client: &mut TcpStream, target: SocketAddr) -> io::Result<()> {
        let mut server = TcpStream::connect(target)?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let (mut input, mut decoder) = (Vec::new(), Decoder::new());
        let generation = self.state().generation;
        loop {
            match decoder.step(&input, &Limits::with_bulk_bytes(32 << 20)) {
                DecodeStep::Command { .. } if self.state().generation != generation => return Ok(()),
                DecodeStep::Command { consumed } => {
                    let command = Command(decoder.args(&input).iter().map(<[u8]>::to_vec).collect());
                    let bytes = Vec::from_iter(input.drain(..consumed));
                    let in_flight = Arc::clone(&self.state().in_flight);
                    let reply = match self.record(command) {
                        None => exchange(&mut server, &bytes)?,
                        Some(Fault::LoseCommand) => return Ok(()),
                        Some(Fault::LoseReply) => return exchange(&mut server, &bytes).map(drop),
                        Some(Fault::Silence) => {
                            drop(in_flight);
                            return io::copy(client, &mut io::sink()).map(drop);
                        }
                        Some(Fault::Reply(reply)) => reply.into_bytes(),
                        Some(Fault::Repeat) => {
                            exchange(&mut server, &bytes).and(exchange(&mut server, &bytes))?
                        }
                        Some(Fault::Lengthen) => lengthened(&exchange(&mut server, &bytes)?),
                        Some(Fault::Delay(before, after)) => {
                            std::thread::sleep(before);
                            exchange(&mut server, &bytes).inspect(|_| std::thread::sleep(after))?
                        }
                    };
                    client.write_all(&reply)?;
                }
                DecodeStep::NeedMore { .. } => {
                    let mut sockets = [&*client, &server].map(|socket| PollFd::new(socket, PollFlags::IN));
                    poll(&mut sockets, None)?;
                    // Between commands, the server can announce a new primary, or close the connection.
                    if sockets[1].revents().is_empty() {
                        input.extend(read(client)?);
                    } else {
                        client.write_all(&read(&mut server)?)?;
                    }
                }
                DecodeStep::Empty { .. } | DecodeStep::Error(_) => {
                    return Err(io::ErrorKind::InvalidData.into());
                }
            }
        }
    }

    fn record(&self, command: Command) -> Option<Fault> {
        if command.0.len() < 3 || !matches!(command.word(0).to_uppercase().as_str(), "IDEM" | "IDEMSCAN") {
            return None;
        }
        let (name, mut state) = (command.name(), self.state());
        state.commands.push(command);
        let mut rules = state.rules.iter_mut();
        let rule = rules.find(|rule| rule.name == name && (rule.is_lasting || !rule.has_fired))?;
        rule.has_fired = true;
        Some(rule.fault.clone())
    }
}

/// `array` has fewer than seven elements.
fn lengthened(array: &[u8]) -> Vec<u8> {
    let [b'*', count @ b'1'..=b'6', b'\r', b'\n', elements @ ..] = array else {
        panic!("expected a short array, got {}", array.escape_ascii());
    };
    let further = b"$5\r\nlater\r\n:1\r\n*1\r\n$6\r\nnested\r\n";
    [&[b'*', count + 3, b'\r', b'\n'], elements, further].concat()
}

/// Sends one command, and returns the bytes of its reply.
fn exchange(server: &mut TcpStream, command: &[u8]) -> io::Result<Vec<u8>> {
    server.write_all(command)?;
    let (mut reply, mut decoder) = (Vec::new(), ReplyDecoder::new());
    while decoder.next().map_err(|_| io::ErrorKind::InvalidData)?.is_none() {
        let bytes = read(server)?;
        decoder.push(&bytes);
        reply.extend(bytes);
    }
    Ok(reply)
}

fn read(socket: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut buffer = [0; 16 << 10];
    match socket.read(&mut buffer)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        count => Ok(buffer[..count].to_vec()),
    }
}
