//! idem-gateway beside nginx as a plain proxy. Both run with one thread on the server's core, as does idemd.
//!
//! The backend is another nginx, which shares the generator's core. That core can limit the rate of the faster proxy, so the
//! report also has each proxy's CPU time per request.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use idem_harness::nodes::reserve_port;
use idem_harness::process::kill::Process;
use idem_harness::wait::wait_until;

use super::convert::to_f64;
use super::failure::Failure;
use super::options::Options;
use super::pin::{self, Cpu};
use super::server::{Server, System, Testbed, kill_with_parent};

/// The connections for the rate.
pub(crate) const CONNECTIONS: usize = 50;

/// The backend's response body. It ends with the only `}` of the response.
const BODY: &str = r#"{"id":"pay_0123456789abcdef","amount":500,"currency":"eur","status":"succeeded"}"#;

/// Uncovered requests through one proxy.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Throughput {
    /// Requests per second.
    pub per_second: f64,
    /// The proxy's user and system time per request.
    pub cpu_usec: f64,
}

/// One round. The latencies are medians of one sequential client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proxying {
    /// nginx.
    pub nginx: Throughput,
    /// The gateway.
    pub gateway: Throughput,
    /// A POST through nginx.
    pub nginx_usec: f64,
    /// BEGIN and COMPLETE, sent directly to the store.
    pub store_usec: f64,
    /// A POST with a new key through the gateway.
    pub covered_usec: f64,
}

struct Proxy {
    process: Process,
    address: SocketAddr,
}

/// Whether nginx is on the `PATH`. It has no `--version`.
pub(crate) fn has_nginx() -> bool {
    Command::new("nginx").arg("-v").output().is_ok()
}

/// Measures one round.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Proxying, Failure> {
    let store = Server::start(
        testbed,
        System::Idemd,
        &testbed.root.join(format!("gateway-{round}")),
    )?;
    if options.wait_for_idle {
        store.wait_for_idle()?;
    }
    let backend = start_nginx(
        testbed,
        "",
        &format!("default_type application/json; return 200 '{BODY}';"),
    )?;
    let (nginx, gateway) = pin::on_server_core(testbed.cores, || {
        let upstream = format!(
            "upstream backend {{ server {}; keepalive 64; keepalive_requests 100000000; }}",
            backend.address
        );
        let location = "proxy_pass http://backend; proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $http_host; \
                        proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme; \
                        proxy_set_header X-Forwarded-Host $http_host;";
        let gateway = start(&testbed.gateway, |address| {
            let flags = format!(
                "--listen {address} --upstream http://{} --store redis://{} --namespace bench --principal header=X-User \
                 --trusted-proxies 127.0.0.1 --scope fixed=bench --threads 1 --metrics-port 0",
                backend.address,
                store.address()
            );
            Ok(flags.split(' ').map(str::to_owned).collect())
        })?;
        Ok((start_nginx(testbed, &upstream, location)?, gateway))
    })?;
    let mut rates = [Throughput::default(); 2];
    for index in [round % 2, 1 - round % 2] {
        rates[index] = throughput([&nginx, &gateway][index], options)?;
    }
    let [nginx_usec, store_usec, covered_usec] = latencies(&nginx, &store, &gateway, options)?;
    eprintln!(
        "round {}: nginx {:.0}/s, gateway {:.0}/s",
        round + 1,
        rates[0].per_second,
        rates[1].per_second
    );
    store.kill_and_remove()?;
    Ok(Proxying {
        nginx: rates[0],
        gateway: rates[1],
        nginx_usec,
        store_usec,
        covered_usec,
    })
}

fn start(
    program: impl AsRef<std::ffi::OsStr>,
    arguments: impl FnOnce(SocketAddr) -> Result<Vec<String>, Failure>,
) -> Result<Proxy, Failure> {
    let ((_port, address), mut words) = (reserve_port(), kill_with_parent());
    words.push(program.as_ref().to_owned());
    let child = Command::new(&words[0])
        .args(&words[1..])
        .args(arguments(address)?)
        .stdout(Stdio::null())
        .spawn();
    let process = Process::new(child.map_err(Failure::io(program.as_ref().display()))?);
    wait_until("the proxy listens", || TcpStream::connect(address).is_ok());
    Ok(Proxy { process, address })
}

fn start_nginx(testbed: &Testbed, upstream: &str, location: &str) -> Result<Proxy, Failure> {
    start("nginx", |address| {
        let root = testbed.root.display();
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path {root}/{name};"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid {root}/nginx.pid; events {{}} \
             http {{ access_log off; keepalive_requests 100000000; {paths} {upstream} server {{ listen {address}; location / {{ {location} }} }} }}"
        );
        let path = format!("{root}/nginx-{}.conf", address.port());
        std::fs::write(&path, config).map_err(Failure::io(&path))?;
        Ok(vec!["-e".into(), "stderr".into(), "-c".into(), path])
    })
}

struct Connection(BufReader<TcpStream>, Vec<u8>);

impl Connection {
    fn open(proxy: &Proxy) -> Result<Connection, Failure> {
        let open = || {
            let socket = TcpStream::connect(proxy.address)?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(idem_harness::wait::TIMEOUT))?;
            Ok::<_, io::Error>(Connection(BufReader::new(socket), Vec::new()))
        };
        open().map_err(Failure::io("connecting to the proxy"))
    }

    fn send(&mut self, request: &str) -> Result<(), Failure> {
        self.0
            .get_mut()
            .write_all(request.as_bytes())
            .map_err(Failure::io("sending a request"))
    }

    fn receive(&mut self) -> Result<(), Failure> {
        let Connection(socket, response) = self;
        response.clear();
        socket
            .read_until(b'}', response)
            .map_err(Failure::io("reading a response"))?;
        let is_right = response.starts_with(b"HTTP/1.1 200") && response.ends_with(BODY.as_bytes());
        is_right
            .then_some(())
            .ok_or_else(|| Failure::new(format!("wrong response: {}", response.escape_ascii())))
    }
}

fn request(start: &str, more: &str) -> String {
    format!(
        "{start} HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: bench\r\nAccept: */*\r\nAuthorization: Bearer 0123456789abcdef\r\n{more}"
    )
}

fn throughput(proxy: &Proxy, options: &Options) -> Result<Throughput, Failure> {
    let request = request("GET /payments/1", "\r\n");
    let mut connections = (0..CONNECTIONS)
        .map(|_| Connection::open(proxy))
        .collect::<Result<Vec<_>, _>>()?;
    connections
        .iter_mut()
        .try_for_each(|connection| connection.send(&request))?;
    let mut turn = || {
        connections
            .iter_mut()
            .try_for_each(|connection| connection.receive().and_then(|()| connection.send(&request)))
    };
    // The proxy opens its connections to the backend.
    turn()?;
    let (began, cpu, mut requests) = (Instant::now(), Cpu::of(proxy.process.pid())?, 0);
    while began.elapsed() < options.phase_time && requests < options.phase_operations {
        turn()?;
        requests += CONNECTIONS as u64;
    }
    let (elapsed, cpu) = (began.elapsed(), Cpu::of(proxy.process.pid())?.since(cpu));
    connections.iter_mut().try_for_each(Connection::receive)?;
    Ok(Throughput {
        per_second: to_f64(requests) / elapsed.as_secs_f64(),
        cpu_usec: (cpu.user + cpu.system).as_secs_f64() * 1e6 / to_f64(requests),
    })
}

/// The three cases alternate request by request, so that a slow moment of the disk affects all of them.
fn latencies(nginx: &Proxy, store: &Server, gateway: &Proxy, options: &Options) -> Result<[f64; 3], Failure> {
    let (mut nginx, mut store, mut gateway) = (
        Connection::open(nginx)?,
        store.client()?,
        Connection::open(gateway)?,
    );
    let mut times = [(); 3].map(|()| Histogram::<u64>::new(3).expect("three digits are valid"));
    let (began, fingerprint, owner) = (Instant::now(), "f".repeat(64), "o".repeat(32));
    for number in (0..options.phase_operations).take_while(|_| began.elapsed() < options.phase_time) {
        let more = format!(
            "X-User: ada\r\nIdempotency-Key: {number}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{BODY}",
            BODY.len()
        );
        let post = request("POST /payments", &more);
        let begin = format!("IDEM {number:079} BEGIN {fingerprint} {owner} 86400000 HOLD 120000");
        let complete = format!(
            "IDEM {number:079} COMPLETE {fingerprint} {owner} {}",
            "r".repeat(BODY.len() + 27)
        );
        let start = Instant::now();
        nginx.send(&post).and_then(|()| nginx.receive())?;
        let proxied = Instant::now();
        store.ask(&begin);
        if store.ask(&complete).as_int() != Some(1) {
            return Err(Failure::new("the store did not complete an operation"));
        }
        let stored = Instant::now();
        gateway.send(&post).and_then(|()| gateway.receive())?;
        let took: [Duration; 3] = [proxied - start, stored - proxied, stored.elapsed()];
        for (times, took) in times.iter_mut().zip(took) {
            *times += u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        }
    }
    Ok(times.map(|times| to_f64(times.value_at_quantile(0.5))))
}
