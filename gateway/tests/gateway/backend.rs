//! The real backends of `tests/backends`, and one whose bytes a test writes.

use std::io::{self, BufReader};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

use idem_harness::nodes::reserve_port;
use idem_harness::process::binaries::target_directory;
use idem_harness::process::kill::Process;
use idem_harness::wait::{TIMEOUT, wait_until};
use rustix::process::{Pid, Signal, kill_process_group};
use socket2::Socket;
use tempfile::TempDir;

use idem_harness::http::{Connection, Message};

pub(crate) struct Backend {
    program: PathBuf,
    process: Option<Process>,
    pub(crate) address: SocketAddr,
    _port: Socket,
    state: TempDir,
}

impl Backend {
    /// Panics if the backend is not installed.
    pub(crate) fn start(name: &str) -> Backend {
        let dir = target_directory().join("backends").join(name);
        assert!(
            dir.join("built").exists(),
            "the backend {name} is missing; run gateway/tests/backends/install"
        );
        let ((_port, address), state) = (reserve_port(), TempDir::new().unwrap());
        let mut backend = Backend {
            program: dir.join("run"),
            process: None,
            address,
            _port,
            state,
        };
        backend.restart();
        backend
    }

    pub(crate) fn restart(&mut self) {
        let mut command = Command::new(&self.program);
        command
            .env("PORT", self.address.port().to_string())
            .env("STATE", self.state.path());
        let process = self
            .process
            .insert(Process::new(command.process_group(0).spawn().unwrap()));
        // A JVM can start slowly on a busy machine, so this wait has only the test's time limit.
        while TcpStream::connect(self.address).is_err() {
            assert_eq!(process.wait_exit(std::time::Duration::from_millis(20)), None);
        }
    }

    /// Also kills the workers of gunicorn.
    pub(crate) fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            let _ = kill_process_group(Pid::from_raw(process.pid().cast_signed()).unwrap(), Signal::KILL);
        }
    }

    pub(crate) fn create(&self, file: &str) {
        std::fs::write(self.state.path().join(file), "").unwrap();
    }

    /// The `Idempotency-Operation` and the body of each run.
    pub(crate) fn all_runs(&self) -> Vec<(String, String)> {
        let runs = std::fs::read_to_string(self.state.path().join("runs")).unwrap_or_default();
        let runs = runs.lines().filter_map(|line| line.split_once(' '));
        runs.map(|(operation, body)| (operation.to_owned(), body.to_owned()))
            .collect()
    }

    /// The requests to `/echo` since the last call.
    pub(crate) fn take_seen(&self) -> Vec<serde_json::Value> {
        let path = self.state.path().join("seen");
        let lines = std::fs::read_to_string(&path).unwrap_or_default();
        std::fs::write(path, "").unwrap();
        lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    /// The number of runs with this body.
    pub(crate) fn runs(&self, body: &str) -> usize {
        self.all_runs().iter().filter(|run| run.1 == body).count()
    }

    pub(crate) fn wait_for_run(&self, body: &str) {
        wait_until("the backend has the request", || self.runs(body) > 0);
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A complete response that ends its connection.
pub(crate) fn response(status: u16, headers: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    )
}

/// Starts a server that answers each request with the bytes that `answer` makes of its head. Without `connection: close` in
/// them, the connection stays open until the gateway closes it.
pub(crate) fn serve(answer: fn(&Message) -> Vec<u8>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let converse = move |socket: TcpStream| {
        let mut connection = Connection(BufReader::new(socket));
        let bytes = answer(&connection.read_head()?);
        connection.write(&bytes)?;
        if String::from_utf8_lossy(&bytes).contains("connection: close") {
            connection.0.get_ref().shutdown(Shutdown::Write)?;
        }
        io::copy(&mut connection.0, &mut io::sink())
    };
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            std::thread::spawn(move || converse(socket));
        }
    });
    address
}

/// A backend whose connections the test serves itself.
pub(crate) struct Scripted {
    pub(crate) address: SocketAddr,
    connections: Receiver<Connection>,
}

impl Scripted {
    pub(crate) fn start() -> Scripted {
        Scripted::on(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    pub(crate) fn on(listener: TcpListener) -> Scripted {
        let ((sender, connections), address) = (channel(), listener.local_addr().unwrap());
        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .try_for_each(|socket| sender.send(Connection::new(socket)))
        });
        Scripted { address, connections }
    }

    #[track_caller]
    pub(crate) fn accept(&self) -> Connection {
        self.connections
            .recv_timeout(TIMEOUT)
            .expect("the gateway connects")
    }

    /// Reads the request of the next connection, writes `bytes`, and closes.
    #[track_caller]
    pub(crate) fn answer(&self, bytes: &str) -> Message {
        let mut connection = self.accept();
        let request = connection.read().unwrap();
        // The gateway may stop reading.
        let _ = connection.write(bytes);
        request
    }

    /// Sends `request` to the gateway and answers it. Returns what the backend and the client have received.
    #[track_caller]
    pub(crate) fn exchange(
        &self,
        gateway: &crate::support::Gateway,
        request: &Message,
        bytes: &str,
    ) -> (Message, Message) {
        let mut client = gateway.connect();
        client.write(request.encode()).unwrap();
        (self.answer(bytes), client.read().unwrap())
    }

    #[track_caller]
    pub(crate) fn assert_idle(&self) {
        // Connections are accepted in order, so an earlier one of the gateway would come before this one.
        let marker = TcpStream::connect(self.address).unwrap();
        assert_eq!(
            self.accept().0.get_ref().peer_addr().ok(),
            marker.local_addr().ok(),
            "the gateway has connected"
        );
    }
}
