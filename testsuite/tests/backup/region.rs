//! The guide to the loss of a region, from its own commands, with a real S3 server.

use std::fs;
use std::net::TcpStream;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use idem_testsuite::files;
use idem_testsuite::nodes::{Node, options, reserve_port};
use idem_testsuite::process::kill::Process;
use idem_testsuite::wait::{TIMEOUT, wait_until};

use super::machines::{Machines, block};
use crate::results::support::{HOUR_MS, assert_replays, complete, fill_file, inodes};

const BACKUP: u8 = 1;
/// Empty machines in another region.
const SPARES: [u8; 2] = [2, 3];

/// A server with a running backup.
struct Region {
    primary: Node,
    machines: Machines,
}

impl Region {
    /// The backup begins with a result file of these operations.
    fn new(numbers: Range<u32>) -> Region {
        let (primary, mut machines) = (Node::primary(options()), Machines::new(3));
        fill_file(&primary, numbers);
        primary.save();
        // `Machines` would replace the address 127.0.0.1.
        let variables = format!("NAME=payments NODES=127.0.0.1':'{}\n", primary.address.port());
        machines.on(BACKUP, &(variables + &block("backup-start")));
        let mut region = Region { primary, machines };
        region.wait_for_backup();
        region
    }

    fn wait_for_backup(&mut self) {
        assert_eq!(self.primary.ask("SET last 1"), "OK");
        let replay = "walctl verify --max-age 5m /var/backups/idemd/payments/current; walctl replay /var/backups/idemd/payments/current --to-lsn ".to_owned()
            + &self.primary.info("wal_lsn");
        wait_until("the backup is current", || {
            self.machines.try_on(BACKUP, &replay).is_ok()
        });
    }

    /// Restores on a machine, after commands that set `BACKUP`, and starts a server there.
    fn restore(&mut self, machine: u8, preparation: &str) -> Node {
        let restore = block("restore").replace("systemctl start idemd", "");
        self.machines.on(machine, &format!("{preparation}{restore}"));
        let mut node = Node::new("restored", options());
        node.data = self.machines.path(machine, "var/lib/idemd");
        node.start();
        node
    }
}

/// Retries operations that were created at `created`. Returns how many are lost; none may run again.
fn count_lost(node: &Node, numbers: Range<u32>, created: Instant) -> usize {
    let is_lost = |number: &u32| {
        // The server subtracts the age from the command's arrival, so a delayed command would seem younger.
        let age_ms = (created.elapsed() + TIMEOUT).as_millis();
        let reply = node.ask(&format!(
            "IDEM op:{number} BEGIN f retry {HOUR_MS} HOLD 1 KEEP AGE {age_ms}"
        ));
        let is_in_doubt = reply.starts_with("[abandoned") || reply == "[pending]";
        assert!(is_in_doubt || reply.starts_with("[completed"), "{reply}");
        is_in_doubt
    };
    numbers.filter(is_lost).count()
}

#[test]
fn a_distant_backup_is_restored() {
    let mut region = Region::new(0..100);
    let created = Instant::now();
    complete(&mut region.primary.client(), 100..200, HOUR_MS);
    region.primary.kill();

    let restored = region.restore(BACKUP, &block("recovery-variables"));
    assert_replays(&restored, 0..100);
    let lost = count_lost(&restored, 100..200, created);
    println!("a distant backup: {lost} of 200 operations lost");
}

struct Bucket {
    _server: Process,
    /// The server keeps the objects of `REMOTE` as files here.
    dir: PathBuf,
    /// The commands that set up rclone.
    login: String,
}

impl Bucket {
    fn serve(root: PathBuf) -> Bucket {
        fs::create_dir_all(root.join("idemd-copies")).unwrap();
        let (_reserved, address) = reserve_port();
        let mut command = Command::new("rclone");
        command
            .args([
                "serve",
                "s3",
                "--auth-key=tester,long-secret",
                &format!("--addr={address}"),
            ])
            .arg(&root);
        let server = Process::new(command.spawn().unwrap());
        wait_until("the S3 server listens", || TcpStream::connect(address).is_ok());
        let variables = format!(
            "NAME=payments ENDPOINT=http://localhost:{} KEY_ID=tester SECRET=long-secret\n",
            address.port()
        );
        Bucket {
            _server: server,
            dir: root.join("idemd-copies/payments"),
            login: variables + &block("offsite-remote"),
        }
    }

    /// Uploads a copy, and keeps no older one. `fault` can define a function `rclone`.
    fn upload(&self, region: &mut Region, fault: &str) -> Result<String, String> {
        let script = format!(
            "cat > /etc/idemd/upload <<'END'\n{fault}\n{}END\n",
            block("offsite-script")
        );
        let upload = block("offsite-upload").replace(" 24", " 0");
        region.machines.try_on(BACKUP, &(script + &self.login + &upload))
    }

    fn restore(&self, region: &mut Region, machine: u8) -> Node {
        region.restore(machine, &(self.login.clone() + &block("offsite-download")))
    }
}

#[test]
#[ignore = "needs root and rclone"]
fn object_storage_is_restored_also_after_an_interrupted_upload() {
    let help = Command::new("rclone").args(["serve", "s3", "--help"]).output();
    assert!(
        help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--auth-key")),
        "rclone is missing, or lacks `serve s3`"
    );
    let mut region = Region::new(0..100);
    let bucket = Bucket::serve(region.primary.dir.path().join("s3"));
    bucket.upload(&mut region, "").unwrap();
    let first_upload = inodes(&bucket.dir);
    let created = Instant::now();
    fill_file(&region.primary, 100..400);
    region.wait_for_backup();

    let inside_a_result_file = format!(
        r#"rclone() {{
            env rclone "$@" --bwlimit 16k &
            until [ $(ls {}/results | wc -l) -gt {} ]; do kill -0 $! || exit 1; sleep 0.05; done
            kill -KILL $!; wait; echo "killed $1"; exit 1
        }}"#,
        bucket.dir.display(),
        first_upload.len()
    );
    let before_the_list =
        r#"rclone() { if [ $1 = copyto ]; then echo "killed $1"; exit 1; fi; env rclone "$@"; }"#;
    let output = bucket.upload(&mut region, &inside_a_result_file).unwrap_err();
    assert!(output.contains("killed copy"), "{output}");
    wait_until("the S3 server drops the partial object", || {
        files::result_files(&bucket.dir).len() == first_upload.len()
    });
    let output = bucket.upload(&mut region, before_the_list).unwrap_err();
    assert!(output.contains("killed copyto"), "{output}");
    assert!(inodes(&bucket.dir).is_superset(&first_upload));
    region.primary.kill();

    let restored = bucket.restore(&mut region, SPARES[0]);
    assert_replays(&restored, 0..100);
    let lost = count_lost(&restored, 100..400, created);
    assert_eq!(lost, 300);

    let marker = "/var/backups/idemd/payments/current/backup.txt";
    let output = bucket
        .upload(&mut region, &format!("touch -d '-6 minutes' {marker}"))
        .unwrap_err();
    assert!(output.ends_with("older than five minutes\n"), "{output}");
    region.machines.on(BACKUP, &format!("touch {marker}"));

    // The next upload completes, and removes what it does not need.
    let expired = format!("{}rclone touch $REMOTE/results/expired.res", bucket.login);
    region.machines.on(BACKUP, &expired);
    bucket.upload(&mut region, "").unwrap();
    assert!(!bucket.dir.join("results/expired.res").exists());
    assert!(
        inodes(&bucket.dir).is_superset(&first_upload),
        "an old result file was uploaded again"
    );
    let copies = files::tree(&bucket.dir.join("copies"));
    assert_eq!(copies.keys().filter(|path| path.ends_with("control")).count(), 1);
    assert_replays(&bucket.restore(&mut region, SPARES[1]), 0..400);
}
