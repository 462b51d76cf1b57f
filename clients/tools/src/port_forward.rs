//! `--port-forward`: reaches each pod through its own child `kubectl port-forward`.
//!
//! The children are global, so that a signal can end them while the main thread waits for an answer of the operator.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::thread;
use std::time::Duration;

use idem_cli::PASSWORD_VARIABLE;
use idem_client::redis::RedisFuture;
use idem_client::redis::io::AsyncDNSResolver;
use idem_protocol::Address;
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;
use tokio::time::timeout;

/// kubectl may have to log in first. A pod on a dead machine delays each survey by this long.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const STDERR_BYTES_MAX: u64 = 4096;

/// `None` once the tool exits, so that no child starts after the others have ended.
static FORWARDS: Mutex<Option<BTreeMap<Pod, Forward>>> = Mutex::new(Some(BTreeMap::new()));

/// A port of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pod {
    namespace: String,
    name: String,
    port: u16,
}

impl Pod {
    /// Accepts `POD.SERVICE.NAMESPACE.svc[.DOMAIN]:PORT`. A server can name any address, so no label may look like a flag.
    pub(crate) fn at(address: &str) -> Option<Pod> {
        let Address { host, port } = address.parse().ok()?;
        let is_label = |label: &str| {
            let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
            !label.is_empty() && !label.starts_with('-') && label.chars().all(is_allowed)
        };
        match Vec::from_iter(host.split('.'))[..] {
            [name, _, namespace, "svc", ..] if is_label(name) && is_label(namespace) => Some(Pod {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                port,
            }),
            _ => None,
        }
    }

    /// Waits until a kubectl listens for this pod. Starts one unless it runs.
    pub(crate) async fn tunnel(&self) -> Result<Tunnel, String> {
        let mut started = self
            .ensure_forward()
            .map_err(|error| format!("cannot run kubectl: {error}"))?;
        let was_open = started.borrow().is_some();
        let outcome = timeout(START_TIMEOUT, started.wait_for(Option::is_some)).await;
        if let Some(port) = outcome.ok().and_then(|outcome| outcome.ok()?.clone()) {
            return Ok(Tunnel {
                port: port?,
                was_open,
            });
        }
        self.close_if(|outcome| outcome.is_none());
        Err(format!(
            "kubectl port-forward has not started within {} s; check the pod and the login with `kubectl get pods`",
            START_TIMEOUT.as_secs()
        ))
    }

    /// Ends the kubectl of `tunnel`, but not its successor.
    pub(crate) fn close(&self, tunnel: Tunnel) {
        self.close_if(|outcome| *outcome == Some(Ok(tunnel.port)));
    }

    fn close_if(&self, is_meant: impl Fn(&Outcome) -> bool) {
        if let Some(forwards) = &mut *forwards()
            && forwards
                .get(self)
                .is_some_and(|forward| is_meant(&forward.started.borrow()))
        {
            forwards.remove(self);
        }
    }

    fn ensure_forward(&self) -> io::Result<watch::Receiver<Outcome>> {
        let mut forwards = forwards();
        let forwards = forwards.as_mut().ok_or(io::ErrorKind::Interrupted)?;
        if !forwards.get_mut(self).is_some_and(Forward::is_usable) {
            forwards.insert(self.clone(), Forward::start(self)?);
        }
        Ok(forwards[self].started.clone())
    }
}

/// The local end of a forward. As a resolver, it leaves the host's name to TLS.
#[derive(Clone, Copy)]
pub(crate) struct Tunnel {
    port: u16,
    /// An earlier connection has started the forward, so it may lead to a pod that is gone.
    pub(crate) was_open: bool,
}

impl AsyncDNSResolver for Tunnel {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _: &'b str,
        _: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, self.port));
        Box::pin(async move { Ok(Box::new(std::iter::once(address)) as Box<_>) })
    }
}

/// The local port or kubectl's error; `None` while kubectl starts.
type Outcome = Option<Result<u16, String>>;

/// Dropping it kills the child.
struct Forward {
    child: Child,
    started: watch::Receiver<Outcome>,
}

impl Forward {
    fn start(pod: &Pod) -> io::Result<Forward> {
        let mut child = Command::new("kubectl")
            .args(["port-forward", "--namespace", &pod.namespace])
            .args([format!("pod/{}", pod.name), format!(":{}", pod.port)])
            .env_remove(PASSWORD_VARIABLE)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let (stdout, stderr) = child
            .stdout
            .take()
            .zip(child.stderr.take())
            .expect("both are piped");
        let (report, started) = watch::channel(None);
        let forward = Forward { child, started };
        // kubectl writes a line for each connection, and would block on a full pipe.
        let errors = thread::Builder::new().spawn(move || last_line(stderr))?;
        thread::Builder::new().spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if let Some(port) = local_port(&line) {
                    report.send_replace(Some(Ok(port)));
                }
            }
            let error = errors.join().unwrap_or_default();
            report.send_replace(Some(Err(format!("kubectl port-forward has ended: {error}"))));
        })?;
        Ok(forward)
    }

    fn is_usable(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None)) && !matches!(*self.started.borrow(), Some(Err(_)))
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        let _ = self.child.kill();
        #[expect(clippy::disallowed_methods, reason = "the child was just killed")]
        let _ = self.child.wait();
    }
}

/// Parses `Forwarding from 127.0.0.1:40123 -> 6379`.
fn local_port(line: &str) -> Option<u16> {
    let (port, _) = line.strip_prefix("Forwarding from 127.0.0.1:")?.split_once(' ')?;
    port.parse().ok()
}

/// Reads to the end. kubectl's warnings precede its error.
fn last_line(stderr: impl Read) -> String {
    let mut stderr = BufReader::new(stderr);
    let mut last = String::new();
    loop {
        let mut line = Vec::new();
        match (&mut stderr).take(STDERR_BYTES_MAX).read_until(b'\n', &mut line) {
            Ok(0) | Err(_) => return last,
            Ok(_) if line.trim_ascii().is_empty() => {}
            Ok(_) => last = String::from_utf8_lossy(line.trim_ascii()).into_owned(),
        }
    }
}

/// Makes the signals that end the tool end its children too.
pub(crate) fn close_all_on_signals() -> io::Result<()> {
    static HANDLERS: Once = Once::new();
    let kinds = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::hangup(),
        SignalKind::quit(),
    ];
    let mut result = Ok(());
    HANDLERS.call_once(|| result = idem_cli::exit_on_signals(&kinds, close_all));
    result
}

/// Kills all children, before the tool exits.
pub fn close_all() {
    *forwards() = None;
}

fn forwards() -> MutexGuard<'static, Option<BTreeMap<Pod, Forward>>> {
    FORWARDS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::Pod;

    #[test]
    fn only_the_name_of_a_pod_reaches_kubectl() {
        for (address, expected) in [
            ("p-0.s.n.svc:1", Some("n p-0")),
            ("p-0.s.n.svc.cluster.local:1", Some("n p-0")),
            ("s.n.svc:1", None),
            ("s.n.svc.cluster.local:1", None),
            ("p.s.--kubeconfig.svc:1", None),
            ("-p.s.n.svc:1", None),
            ("p.s..svc:1", None),
            ("127.0.0.1:1", None),
        ] {
            let found = Pod::at(address).map(|pod| format!("{} {}", pod.namespace, pod.name));
            assert_eq!(found.as_deref(), expected, "{address}");
        }
    }
}
