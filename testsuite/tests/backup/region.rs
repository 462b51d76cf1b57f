//! The guide to the loss of a region, from its own commands, with a real S3 server.

use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use idem_testsuite::nodes::{Node, options, text};
use idem_testsuite::wait::wait_until;

use super::machines::{Machines, assert_prints, block};
use super::s3::S3;
use crate::results::support::{HOUR_MS, assert_replays, complete, fill_file};

const BACKUP: u8 = 1;
/// An empty machine in another region.
const SPARE: u8 = 2;

/// A server with a running backup.
struct Region {
    primary: Node,
    machines: Machines,
}

impl Region {
    /// The backup begins with a result file of these operations.
    fn new(numbers: Range<u32>) -> Region {
        let (primary, mut machines) = (Node::primary(options()), Machines::new(2));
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

    /// The server subtracts an age from the command's arrival, so the promise needs an outage above any delay of a retry.
    fn fail(&mut self) {
        self.primary.kill();
        std::thread::sleep(Duration::from_secs(5));
    }

    /// Runs a restore on a machine, and starts a server there.
    fn restore(&mut self, machine: u8, script: &str) -> Node {
        self.machines
            .on(machine, &script.replace("systemctl start idemd", ""));
        let mut node = Node::new("restored", options());
        node.data = self.machines.path(machine, "var/lib/idemd");
        node.start();
        node
    }
}

/// Retries operations that were created at `created`, with their true age. Returns how many are lost; none may run again.
fn count_lost(node: &Node, numbers: Range<u32>, created: Instant) -> usize {
    let mut client = node.client();
    let mut is_lost = |number: &u32| {
        let age_ms = created.elapsed().as_millis();
        let command = format!("IDEM op:{number} BEGIN f retry {HOUR_MS} HOLD 1 KEEP AGE {age_ms}");
        let reply = text(&client.ask(&command));
        let is_completed = reply.starts_with("[completed");
        assert!(
            is_completed || reply.starts_with("[abandoned") || reply == "[pending]",
            "{reply}"
        );
        !is_completed
    };
    numbers.filter(|number| is_lost(number)).count()
}

#[test]
fn a_distant_backup_is_restored() {
    let mut region = Region::new(0..100);
    let created = Instant::now();
    complete(&mut region.primary.client(), 100..200, HOUR_MS);
    region.fail();

    let restored = region.restore(BACKUP, &block("restore"));
    assert_replays(&restored, 0..100);
    let lost = count_lost(&restored, 100..200, created);
    println!("a distant backup: {lost} of 200 operations lost");
}

#[test]
#[ignore = "needs rclone"]
fn object_storage_is_restored() {
    let (mut region, s3) = (Region::new(0..100), S3::start());
    let variables = s3.env().map(|(name, value)| format!("{name}={value}")).join(" ");
    let login = format!("NAME=payments; printf '%s\\n' {variables} >> /etc/idemd/backup-$NAME.env\n");
    region.machines.on(BACKUP, &(login + &block("upload-start")));
    let journal = region.machines.path(BACKUP, "journal");
    wait_until("a copy is complete", || {
        let text = fs::read_to_string(&journal).unwrap();
        text.contains("uploaded") && text.ends_with('\n')
    });
    assert_prints("upload-start", &fs::read_to_string(&journal).unwrap());
    let created = Instant::now();
    complete(&mut region.primary.client(), 100..200, HOUR_MS);
    region.fail();

    let restored = region.restore(SPARE, &format!("export {variables}\n{}", block("upload-restore")));
    assert_replays(&restored, 0..100);
    assert_eq!(count_lost(&restored, 100..200, created), 100);
}
