//! A real S3 server, and a proxy in front of it that counts bytes, and can cut an upload or refuse requests.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use idem_testsuite::http::Connection;
use idem_testsuite::nodes::reserve_port;
use idem_testsuite::process::binaries;
use idem_testsuite::process::kill::Process;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, require};

pub(crate) const URL: &str = "s3://idemd-copies/payments";

pub(crate) struct S3 {
    _server: Process,
    pub(super) dir: TestDir,
    proxy: SocketAddr,
    control: SocketAddr,
    traffic: Arc<Traffic>,
}

struct Traffic {
    /// The bytes of all requests.
    sent_bytes: AtomicU64,
    /// The proxy closes each connection that would exceed this total.
    sent_bytes_max: AtomicU64,
    refuses: OnceLock<fn(&str) -> bool>,
    /// A part of the keys of the archived objects.
    archived: Mutex<Option<String>>,
}

impl S3 {
    pub(crate) fn start() -> S3 {
        S3::start_with(&[])
    }

    /// `flags` are further ones of rclone.
    pub(super) fn start_with(flags: &[String]) -> S3 {
        require::program("rclone");
        let dir = TestDir::in_memory("s3", 1, 1 << 30);
        fs::create_dir_all(dir.path().join("s3/idemd-copies")).unwrap();
        let [(_first, address), (_second, control)] = [(); 2].map(|()| reserve_port());
        let mut command = Command::new("rclone");
        command
            .args(["serve", "s3", "--quiet", "--auth-key=tester,long-secret"])
            .arg(format!("--addr={address}"))
            .args(["--rc", "--rc-no-auth", &format!("--rc-addr={control}")])
            .args(flags)
            .arg(dir.path().join("s3"));
        let server = Process::new(command.spawn().unwrap());
        wait_until("the S3 server listens", || TcpStream::connect(address).is_ok());

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let traffic = Arc::new(Traffic {
            sent_bytes: 0.into(),
            sent_bytes_max: u64::MAX.into(),
            refuses: OnceLock::new(),
            archived: Mutex::default(),
        });
        let (proxy, shared) = (listener.local_addr().unwrap(), Arc::clone(&traffic));
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let traffic = Arc::clone(&shared);
                std::thread::spawn(move || relay(client, address, &traffic));
            }
        });
        S3 {
            _server: server,
            dir,
            proxy,
            control,
            traffic,
        }
    }

    pub(super) fn env(&self) -> [(&'static str, String); 3] {
        [
            (
                "AWS_ENDPOINT_URL",
                format!("http://localhost:{}", self.proxy.port()),
            ),
            ("AWS_ACCESS_KEY_ID", "tester".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "long-secret".to_owned()),
        ]
    }

    /// walctl with the bucket's login. It sees the files that the test has changed so far.
    pub(crate) fn walctl(&self) -> Command {
        self.expire_listings();
        let mut command = Command::new(binaries::walctl());
        command.env_clear().envs(self.env());
        command
    }

    /// Makes rclone read each folder from the disk again.
    ///
    /// A `vfs/forget` without arguments skips folders with a write in progress. If two parallel uploads create the same folder,
    /// rclone counts such a write in all its parents forever, and keeps listing files that the test has removed.
    /// Forgetting a file always expires the listing of its folder, even if there is no such file.
    fn expire_listings(&self) {
        let root = self.dir.path().join("s3");
        let entries = files::walk(&root).into_iter();
        let folders = entries.filter(|(_, metadata)| metadata.is_dir());
        let arguments = folders.enumerate().map(|(index, (folder, _))| {
            let folder = folder.strip_prefix(&root).unwrap().display();
            format!("file{index}={folder}/none")
        });
        let query = Vec::from_iter(arguments).join("&");
        let request = format!("POST /vfs/forget?{query} HTTP/1.0\r\nContent-Length: 0\r\n\r\n");
        let mut connection = Connection::open(self.control).unwrap();
        connection.write(&request).unwrap();
        assert!(connection.read_until_closed().starts_with(b"HTTP/1.0 200"));
    }

    /// The file in which the server keeps an object below [`URL`].
    pub(crate) fn path(&self, key: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join("s3/idemd-copies/payments").join(key)
    }

    /// The objects below [`URL`]. No upload may be running.
    pub(super) fn objects(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let root = self.path("");
        if !root.exists() {
            return BTreeMap::new();
        }
        let tree = files::tree(&root);
        let relative = |(path, bytes): (PathBuf, _)| (path.strip_prefix(&root).unwrap().to_owned(), bytes);
        tree.into_iter().map(relative).collect()
    }

    /// Makes all objects older.
    pub(super) fn age(&self, by: Duration) {
        for key in self.objects().keys() {
            let file = File::open(self.path(key)).unwrap();
            let modified = file.metadata().unwrap().modified().unwrap();
            file.set_modified(modified - by).unwrap();
        }
    }

    pub(super) fn sent_bytes(&self) -> u64 {
        self.traffic.sent_bytes.load(Ordering::SeqCst)
    }

    /// Answers 400 to each request whose first bytes, in lower case, match.
    pub(super) fn refuse(&self, matches: fn(&str) -> bool) {
        self.traffic.refuses.set(matches).unwrap();
    }

    /// Archives the objects below `folder`, and only those. They are still listed, but a download fails.
    pub(super) fn archive(&self, folder: &Path) {
        *self.traffic.archived.lock().unwrap() = Some(format!("/{}/", folder.display()));
    }

    /// Breaks the network after so many further bytes.
    pub(super) fn cut_after(&self, bytes: u64) {
        let limit = self.sent_bytes().saturating_add(bytes);
        self.traffic.sent_bytes_max.store(limit, Ordering::SeqCst);
    }
}

fn relay(mut client: TcpStream, server: SocketAddr, traffic: &Traffic) -> io::Result<()> {
    let mut server = TcpStream::connect(server)?;
    server.set_nodelay(true).and(client.set_nodelay(true))?;
    let (mut responses, mut back) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || {
        let _ = io::copy(&mut responses, &mut back);
        back.shutdown(Shutdown::Both)
    });
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = client.read(&mut buffer) {
        let total = traffic.sent_bytes.fetch_add(count as u64, Ordering::SeqCst) + count as u64;
        if total > traffic.sent_bytes_max.load(Ordering::SeqCst) {
            break;
        }
        let head = || String::from_utf8_lossy(&buffer[..count]).to_lowercase();
        let archived = traffic.archived.lock().unwrap().clone();
        let refusal = if traffic.refuses.get().is_some_and(|matches| matches(&head())) {
            Some(("400 Bad Request", ""))
        } else {
            let is_archived = archived.is_some_and(|folder| head().contains(&folder));
            is_archived.then_some(("403 Forbidden", "<Error><Code>InvalidObjectState</Code></Error>"))
        };
        if let Some((status, body)) = refusal {
            let length = body.len();
            write!(
                client,
                "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            )?;
            io::copy(&mut client, &mut io::sink())?;
            break;
        }
        server.write_all(&buffer[..count])?;
    }
    server.shutdown(Shutdown::Both)
}
