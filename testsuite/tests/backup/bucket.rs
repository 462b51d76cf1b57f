//! `walctl fetch --upload` and `walctl restore URL`, with a real S3 server.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use idem_testsuite::certificates::Authority;
use idem_testsuite::files;
use idem_testsuite::nodes::{Node, digest, options};
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::progress::Progress;
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl::{self, Output};

use super::bootstrap::bootstrap_alone;
use super::check;
use super::fetch::Fetch;
use super::s3::{S3, URL};
use crate::results::support::{HOUR_MS, assert_replays, complete, fill_file, unreadable};

const DAY: Duration = Duration::from_hours(24);

/// A server whose backup begins with a snapshot and a result file of the operations 0 to 50.
pub(super) struct Site {
    pub(super) primary: Node,
    pub(super) s3: S3,
}

impl Site {
    pub(super) fn new() -> Site {
        Site::with(options())
    }

    fn with(options: IdemdOptions) -> Site {
        let primary = Node::primary(options);
        fill_file(&primary, 0..50);
        primary.save();
        Site {
            primary,
            s3: S3::start(),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.s3.dir.path().join(name)
    }

    /// Brings the backup `name` up to date with `node`, and uploads it once.
    pub(super) fn try_upload(&self, node: &Node, name: &str) -> Output {
        self.try_upload_with(self.s3.walctl(), node, name)
    }

    fn try_upload_with(&self, mut command: Command, node: &Node, name: &str) -> Output {
        command
            .args(["fetch", "--json", &node.address.to_string(), "--upload", URL])
            .args(["--until-lsn", &node.info("wal_lsn"), "--into"])
            .arg(self.path(name));
        walctl::output(&mut command)
    }

    /// Returns the lsn at which the copy ends.
    #[track_caller]
    pub(super) fn upload(&self, name: &str) -> u64 {
        let output = self.try_upload(&self.primary, name);
        assert_eq!(output.code, 0, "{}", output.stderr);
        output.last()["lsn"].as_u64().unwrap()
    }

    /// Restores into the directory `restored`, after removing it.
    pub(super) fn restore(&self, url: &str, flags: &str) -> Output {
        let _ = fs::remove_dir_all(self.path("restored"));
        self.resume_restore(url, flags)
    }

    fn resume_restore(&self, url: &str, flags: &str) -> Output {
        let mut command = self.s3.walctl();
        command
            .args(["restore", url, "--json", "--verify", "--into"])
            .arg(self.path("restored"))
            .args(flags.split_whitespace());
        walctl::output(&mut command)
    }

    /// The restore gives exactly the state of the backup `name` at `lsn`.
    #[track_caller]
    pub(super) fn assert_restores(&self, url: &str, flags: &str, name: &str, lsn: u64) {
        let output = self.restore(url, flags);
        assert_eq!(output.code, 0, "{}", output.stderr);
        assert_eq!(output.last()["lsn"], lsn);
        let expected = digest(&self.path(name), lsn);
        assert_eq!(output.last()["digest"].as_str(), Some(expected.trim_matches('"')));
        assert!(!self.path("restored/download").exists());
    }

    fn start_restored(&self) -> Node {
        let mut node = Node::new("restored", options());
        node.data = self.path("restored");
        node.start();
        node
    }

    pub(super) fn generations(&self) -> BTreeSet<PathBuf> {
        let objects = self.s3.objects().into_keys();
        let folders = objects.map(|key| PathBuf::from_iter(key.components().take(2)));
        folders.filter(|folder| !folder.ends_with("results")).collect()
    }

    pub(super) fn write(&self, numbers: std::ops::Range<u32>) {
        complete(&mut self.primary.client(), numbers, HOUR_MS);
    }
}

fn name(key: &Path) -> &str {
    key.file_name().unwrap().to_str().unwrap()
}

#[test]
#[ignore = "needs rclone"]
fn a_running_backup_under_load_is_restored_at_each_moment_across_renewals() {
    let site = Site::new();
    let flags = format!("--upload {URL} --upload-every 100ms --renew-after 1s --metrics-port 0");
    let fetch = Fetch::start_with(
        site.s3.walctl(),
        &[site.primary.address],
        &site.path("backup"),
        &flags,
    );
    fetch.assert_follows(&site.primary);
    assert_eq!(site.primary.ask("CONFIG SET result-memory-bytes 1mb"), "OK");
    let (progress, mut client) = (Progress::default(), site.primary.client());
    let running = progress.stop_on_drop();
    let load = std::thread::spawn(move || {
        for number in (1000..).take_while(|_| progress.is_running()) {
            complete(&mut client, [number], HOUR_MS);
            // The pause leaves CPU for the uploads.
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    let mut moments = Vec::new();
    for round in 1..=3 {
        site.write(round * 50..round * 50 + 50);
        let inspected = walctl::dump(&site.primary.data, &["--key", &format!("op:{}", round * 50 + 49)]);
        moments.push((round * 50 + 50, inspected.last()["time_ms"].to_string()));
        site.primary.save();
        let renewals = fetch.log().matches("made a fresh copy").count();
        wait_until("the backup is renewed", || {
            fetch.log().matches("made a fresh copy").count() > renewals
        });
    }
    drop(running);
    load.join().unwrap();
    fetch.assert_follows(&site.primary);
    wait_until("the metric shows a recent copy", || {
        fetch.metric("idem_upload_age_seconds") < 60.0
    });

    // The last records arrive although the backup starts when the primary is gone.
    drop(fetch);
    site.write(200..210);
    let (address, backup) = (site.primary.address, site.path("backup"));
    let end = site.primary.number("wal_lsn");
    let plain = Fetch::start(&[address], &backup, "--renew-after 1d");
    plain.assert_follows(&site.primary);
    drop(plain);
    site.primary.kill();
    let fetch = Fetch::start_with(site.s3.walctl(), &[address], &backup, &flags);
    wait_until("the last record is uploaded", || {
        site.restore(URL, "--dry-run").last()["lsn"].as_u64() >= Some(end)
    });
    drop(fetch);
    assert_eq!(site.restore(URL, "").code, 0);
    assert_replays(&site.start_restored(), 0..210);

    for (count, time) in moments {
        let refused = site.restore(URL, &format!("--to-time {time}"));
        assert!(
            refused.stderr.contains("left behind") && refused.code == 1,
            "{refused:?}"
        );
        let output = site.resume_restore(URL, &format!("--to-time {time} --yes"));
        assert_eq!(output.code, 0, "{}", output.stderr);
        let restored = site.start_restored();
        assert_replays(&restored, 0..count);
        assert_eq!(restored.ask(&format!("EXISTS op:{count}")), ":0");
    }
    let early = site.restore(URL, "--to-time 1970-01-01T00:00:00.001Z");
    assert!(
        early.code == 1 && early.stderr.contains("before the earliest state"),
        "{early:?}"
    );
}

#[test]
#[ignore = "needs rclone"]
fn the_bytes_of_an_upload_follow_the_new_data() {
    let sizes = [1000, 10_000].map(|total| {
        let site = Site::with(options().fixed_layout());
        // Half of the data is in result files, and half is in the log.
        for first in (1000..1000 + total / 2).step_by(500) {
            fill_file(&site.primary, first..first + 500);
        }
        site.primary.save();
        site.upload("backup");
        site.write(100_000..100_000 + total / 2);
        site.upload("backup");

        let measure = |name| {
            let before = site.s3.sent_bytes();
            site.upload(name);
            site.s3.sent_bytes() - before
        };
        let idle = measure("backup");
        site.write(100..200);
        let new_data = measure("backup");
        println!(
            "{total} results of 1 KiB: {idle} bytes without new data, and {new_data} for 100 new results"
        );
        assert!(idle < 10_000, "{idle}");

        // Another generation shares the result files.
        let results = |site: &Site| {
            let keys = site
                .s3
                .objects()
                .into_keys()
                .filter(|key| key.to_string_lossy().contains("/results/"));
            Vec::from_iter(keys.map(|key| fs::metadata(site.s3.path(key)).unwrap().modified().unwrap()))
        };
        let before = results(&site);
        site.upload("second");
        assert!(!before.is_empty() && before == results(&site));
        new_data
    });
    assert!(
        sizes.iter().all(|bytes| (100_000..140_000).contains(bytes)),
        "{sizes:?}"
    );
}

#[test]
#[ignore = "needs rclone"]
fn an_interrupted_upload_harms_nothing_and_the_next_one_finishes_it() {
    let site = Site::new();
    let first = site.upload("backup");
    let earlier = site.s3.objects();
    fill_file(&site.primary, 50..100);
    site.primary.save();
    site.write(100..150);

    // The bucket refuses only the result file, because a file has the name of its folder.
    let result = earlier.keys().find(|key| name(key).contains(".res."));
    let results = site.s3.path(result.unwrap().parent().unwrap());
    fs::rename(&results, site.path("aside")).unwrap();
    fs::write(&results, "").unwrap();
    assert_eq!(site.try_upload(&site.primary, "refused").code, 1);
    fs::remove_file(&results).unwrap();
    fs::rename(site.path("aside"), &results).unwrap();
    site.assert_restores(URL, "", "backup", first);

    // The new generation has a list, a result file, a snapshot, a segment and a manifest. The cuts end inside each kind.
    let mut failures = 0;
    for bytes in [0, 1500, 30_000, 70_000, u64::MAX] {
        site.s3.cut_after(bytes);
        let output = site.try_upload(&site.primary, "renewed");
        site.s3.cut_after(u64::MAX);
        if output.code == 0 {
            break;
        }
        failures += 1;
        assert!(output.code == 1 && output.stderr.contains(URL), "{output:?}");
        assert_eq!(check(&site.path("renewed"), "5m"), 0);
        site.assert_restores(URL, "", "backup", first);
    }
    assert!(failures >= 3, "{failures}");
    let objects = site.s3.objects();
    assert!(earlier.iter().all(|(key, bytes)| objects.get(key) == Some(bytes)));
    site.assert_restores(URL, "", "renewed", site.upload("renewed"));

    // A download that is cut leaves a directory on which no server starts.
    for bytes in [1000, 2500] {
        site.s3.cut_after(bytes);
        assert_eq!(site.restore(URL, "").code, 1);
        if site.path("restored").exists() {
            let refusal = Node::with_data(site.path("restored"), options()).refused_start();
            assert_eq!(refusal.code(), 3, "{refusal:?}");
        }
        site.s3.cut_after(u64::MAX);
        assert_eq!(site.resume_restore(URL, "").code, 0);
        assert_replays(&site.start_restored(), 0..150);
    }
}

#[test]
#[ignore = "needs rclone"]
fn a_refused_login_is_reported_and_the_backup_continues() {
    let site = Site::new();
    site.upload("backup");
    let earlier = site.s3.objects();
    let stranger = || {
        let mut command = site.s3.walctl();
        command.env("AWS_SECRET_ACCESS_KEY", "wrong-secret");
        command
    };
    let flags = format!("--upload {URL} --upload-every 100ms --metrics-port 0");
    let fetch = Fetch::start_with(stranger(), &[site.primary.address], &site.path("backup"), &flags);
    wait_until("the upload fails twice", || {
        fetch.log().matches("the upload has failed").count() >= 2
    });
    fetch.assert_follows(&site.primary);
    assert_eq!(fetch.metric("idem_upload_age_seconds"), f64::INFINITY);
    assert_eq!(check(&site.path("backup"), "5m"), 0);

    let restore = walctl::output(
        stranger()
            .args(["restore", URL, "--into"])
            .arg(site.path("restored")),
    );
    for text in [&fetch.log(), &restore.stderr] {
        assert!(
            text.contains("credentials") && text.contains("403") && !text.contains("wrong-secret"),
            "{text}"
        );
    }
    assert!(restore.code == 1 && !site.path("restored").exists());
    assert!(site.s3.objects() == earlier);

    let merge = walctl::output(site.s3.walctl().args(["merge", URL, "--to", "127.0.0.1:1"]));
    assert!(
        merge.code == 64 && merge.stderr.contains("walctl restore URL"),
        "{merge:?}"
    );
    for url in [
        "s3://key:hidden@bucket/path",
        "redis://:hidden@host",
        "s3://bucket?hidden",
        "s3://",
    ] {
        let output = site.restore(url, "");
        assert!(
            output.code == 64 && output.stderr.contains("s3://BUCKET/PATH"),
            "{output:?}"
        );
        assert!(!output.stderr.contains("hidden"));
    }
}

#[test]
#[ignore = "needs rclone"]
fn each_missing_or_damaged_object_is_named_and_never_restored() {
    let site = Site::new();
    let first = site.upload("backup");
    site.write(50..100);
    let end = site.upload("backup");
    let objects = site.s3.objects();
    let is_manifest = |key: &Path, lsn| {
        key.parent().unwrap().ends_with("complete") && name(key).contains(&format!("-{lsn}-"))
    };
    assert_eq!(objects.len(), 7, "{:?}", objects.keys());

    for (key, contents) in &objects {
        let path = site.s3.path(key);
        let is_needed = !name(key).starts_with("needs") && !is_manifest(key, first);
        let damages: [(i32, &dyn Fn()); 3] = [
            (5, &|| fs::remove_file(&path).unwrap()),
            (4, &|| files::flip(&path, contents.len() as u64 / 2)),
            (4, &|| fs::write(&path, &contents[..contents.len() - 1]).unwrap()),
        ];
        for (code, damage) in damages {
            damage();
            if !is_needed {
                site.assert_restores(URL, "", "backup", end);
            } else if code == 5 && is_manifest(key, end) {
                site.assert_restores(URL, "", "backup", first);
            } else {
                let output = site.restore(URL, "--yes");
                assert!(
                    output.code == code && output.stderr.contains(name(key)),
                    "{key:?}: {output:?}"
                );
                assert!(!site.path("restored").exists() || walctl::verify(&site.path("restored")).code == 5);
            }
            fs::write(&path, contents).unwrap();
        }
    }

    // The earlier copy does not need the last part of the log, and a salvage knows what it lacks.
    let last_part = objects
        .keys()
        .find(|key| name(key).contains(".wal.") && !name(key).contains(".wal.0."))
        .unwrap();
    fs::remove_file(site.s3.path(last_part)).unwrap();
    site.assert_restores(URL, &format!("--to-lsn {first} --yes"), "backup", first);
    // Its download is intact, but the bucket has more.
    let download = site.path("restored/download").display().to_string();
    assert_eq!(site.restore(URL, &format!("--to-lsn {first}")).code, 1);
    let refused = site.resume_restore(&download, "");
    assert!(
        refused.code == 1 && refused.stderr.contains("any newer copy"),
        "{refused:?}"
    );
    assert_eq!(site.resume_restore(URL, "").code, 5);
    let refused = site.resume_restore(&download, "");
    assert!(
        refused.code == 1 && refused.stderr.contains("lost:"),
        "{refused:?}"
    );
    assert_eq!(site.resume_restore(&download, "--yes").code, 0);
    assert_replays(&site.start_restored(), 0..50);

    // The next upload replaces what is missing, even everything.
    for lost in [last_part.as_path(), Path::new("")] {
        let _ = fs::remove_dir_all(site.s3.path(lost));
        let end = site.upload("backup");
        site.assert_restores(URL, "", "backup", end);
    }
}

#[test]
#[ignore = "needs rclone"]
fn damage_in_the_backup_replaces_no_intact_object() {
    let site = Site::new();
    let first = site.upload("backup");
    let flags = format!("--upload {URL} --upload-every 100ms");
    let fetch = Fetch::start_with(
        site.s3.walctl(),
        &[site.primary.address],
        &site.path("backup"),
        &flags,
    );
    files::flip(&files::result_files(&site.path("backup"))[0], 100);
    site.write(50..60);
    fetch.assert_follows(&site.primary);
    wait_until("the new records are uploaded", || {
        site.restore(URL, "--dry-run").last()["lsn"].as_u64() >= Some(site.primary.number("wal_lsn"))
    });
    let segment = files::segments(&site.path("backup")).pop().unwrap();
    files::flip(&segment, 10_000);
    site.write(60..70);
    wait_until("the damage is reported", || {
        fetch.log().contains("is damaged, so it is not uploaded")
    });
    drop(fetch);
    assert!(site.restore(URL, "").last()["lsn"].as_u64() > Some(first));
    assert_replays(&site.start_restored(), 0..60);

    // A result that only the backup has, and has lost, does not keep the other records from the bucket.
    files::flip(&segment, 10_000);
    fs::remove_dir_all(site.s3.path("")).unwrap();
    site.upload("backup");
    assert!(
        !site
            .s3
            .objects()
            .keys()
            .any(|key| key.to_string_lossy().contains("/results/"))
    );
    // Without --verify, the restore reads only the files that the download has marked.
    fs::remove_dir_all(site.path("restored")).unwrap();
    let mut restore = site.s3.walctl();
    restore
        .args(["restore", URL, "--json", "--into"])
        .arg(site.path("restored"));
    assert_eq!(walctl::output(&mut restore).last()["lost_results"], 1);
    assert_eq!(unreadable(&mut site.start_restored().client(), 0..70), [0].into());
}

#[test]
#[ignore = "needs rclone"]
fn a_backup_that_returns_to_a_disk_snapshot_uploads_consistent_copies() {
    let site = Site::new();
    site.upload("backup");
    files::copy(&site.path("backup"), &site.path("snapshot"));
    for number in 50..53 {
        site.write(number..number + 1);
        site.upload("backup");
    }
    // This copy has the same node id, but gets the same records in other frames.
    site.write(53..100);
    let end = site.upload("snapshot");
    site.assert_restores(URL, "", "snapshot", end);
}

#[test]
#[ignore = "needs rclone"]
fn only_expired_copies_of_the_own_log_are_removed() {
    let site = Site::new();
    let stale_end = site.upload("stale");
    let stale = site.generations();
    let old_result = site
        .s3
        .objects()
        .into_keys()
        .find(|key| name(key).contains(".res."))
        .unwrap();
    site.primary.ask("FLUSHALL");
    // The flush only hides the results. A snapshot lists their file until the primary has dropped it.
    site.primary.settle();
    assert_eq!(site.primary.number("result_files"), 0);
    fill_file(&site.primary, 100..150);
    site.primary.save();
    site.upload("second");
    site.s3.age(6 * DAY);
    let end = site.upload("third");
    assert_eq!(site.generations().len(), 3, "a copy stays for seven days");
    site.s3.age(100 * DAY);
    let production = site.s3.objects();
    let folder = format!("{URL}/{}", name(stale.first().unwrap().parent().unwrap()));

    // A drill restores, and wrongly uploads with production's URL.
    site.assert_restores(URL, "", "third", end);
    assert_eq!(site.try_upload(&site.start_restored(), "drill").code, 0);
    let refused = site.restore(URL, "--yes");
    assert!(
        refused.code == 1 && refused.stderr.contains(&format!("{folder} has copies from")),
        "{refused:?}"
    );
    for origin in [
        "began as a new log\n".to_owned(),
        format!("was restored from {folder}\n"),
    ] {
        assert!(refused.stderr.contains(&origin), "{refused:?}");
    }

    // A backup that has stayed behind uploads its copy anew.
    fs::remove_dir_all(site.s3.path(stale.first().unwrap())).unwrap();
    let mut command = site.s3.walctl();
    command.args([
        "fetch",
        "127.0.0.1:1",
        "--json",
        "--until-lsn",
        "0",
        "--upload",
        URL,
        "--into",
    ]);
    assert_eq!(
        walctl::output(command.arg(site.path("stale"))).last()["lsn"],
        stale_end
    );
    let objects = site.s3.objects();
    assert!(production.keys().all(|key| objects.contains_key(key)));
    site.assert_restores(&folder, "", "third", end);

    // A current backup removes the others, and the result file that only they need.
    site.s3.age(100 * DAY);
    site.write(150..151);
    let end = site.upload("third");
    assert_eq!(site.generations().len(), 2, "its own and the drill's");
    assert!(!site.s3.path(old_result).exists());
    site.assert_restores(&folder, "", "third", end);
    assert_replays(&site.start_restored(), 100..151);

    // The last copy stays, however old it is.
    site.s3.age(1000 * DAY);
    let end = site.upload("third");
    site.assert_restores(&folder, "", "third", end);
}

#[test]
#[ignore = "needs rclone"]
fn a_salvage_keeps_the_target_and_reports_a_missing_result_file() {
    let site = Site::new();
    let first = site.upload("backup");
    site.primary.ask("FLUSHALL");
    site.upload("backup");
    let result = site
        .s3
        .objects()
        .into_keys()
        .find(|key| name(key).contains(".res."));
    fs::remove_file(site.s3.path(result.unwrap())).unwrap();

    let mut restore = site.s3.walctl();
    restore.args(["restore", URL, "--to-lsn", &first.to_string(), "--into"]);
    let failed = walctl::output(restore.arg(site.path("restored")));
    let advice = failed.stderr.lines().last().unwrap();
    assert!(advice.ends_with(&format!("--to-lsn {first}")), "{failed:?}");
    let salvage = walctl::output(site.s3.walctl().args(advice.split_whitespace().skip(1)));
    assert!(
        salvage.code == 1 && salvage.stderr.contains("lost files"),
        "{salvage:?}"
    );
}

#[test]
#[ignore = "needs rclone"]
fn a_salvage_checks_the_result_files_that_a_download_has_left() {
    let site = Site::new();
    site.upload("backup");
    site.write(50..60);
    site.upload("backup");
    let mut keys = site.s3.objects().into_keys();
    let last_part = keys.find(|key| name(key).contains(".wal.") && !name(key).contains(".wal.0."));
    fs::remove_file(site.s3.path(last_part.unwrap())).unwrap();
    assert_eq!(site.restore(URL, "").code, 5);

    // A download gives each file its name and its length first, so an interrupted one leaves wrong bytes in it.
    let download = site.path("restored/download");
    files::flip(&files::result_files(&download)[0], 100);
    let mut salvage = site.s3.walctl();
    salvage.args(["restore", "--json", "--yes"]).arg(download);
    let output = walctl::output(salvage.arg("--into").arg(site.path("restored")));
    assert_eq!(output.last()["lost_results"], 1, "{output:?}");
}

#[test]
#[ignore = "needs rclone"]
fn a_restore_does_not_choose_between_two_histories() {
    let mut site = Site::new();
    let replica = Node::replica(site.primary.address, options());
    site.upload("common");
    replica.catch_up(&site.primary);
    replica.promote_to_single();
    site.primary.wait_for("connected_slaves", "0");
    assert_eq!(site.primary.ask("REPLICAOF NO ONE SINGLE"), "OK");
    complete(&mut replica.client(), 100..110, HOUR_MS);
    let end = site.try_upload(&replica, "promoted").last()["lsn"]
        .as_u64()
        .unwrap();
    site.assert_restores(URL, "", "promoted", end);

    // The replaced primary has the later time, the higher lsn and the higher epoch.
    site.primary.kill_and_start();
    site.primary.kill_and_start();
    site.write(200..300);
    let abandoned_end = site.upload("abandoned");
    for flags in [String::new(), format!("--to-lsn {end} --yes")] {
        let refused = site.restore(URL, &flags);
        assert!(
            refused.code == 1 && refused.stderr.contains("has 2 histories"),
            "{refused:?}"
        );
        for (backup, lsn) in [("promoted", end), ("abandoned", abandoned_end)] {
            let line = refused
                .stderr
                .lines()
                .find(|line| line.contains(&format!("ends at lsn {lsn} ")));
            site.assert_restores(line.unwrap().split_whitespace().next().unwrap(), "", backup, lsn);
        }
    }
}

#[test]
#[ignore = "needs root and rclone"]
fn root_follows_no_symlink_to_the_directory_of_another_owner() {
    let site = Site::new();
    site.upload("backup");
    let (into, victim) = (site.path("restored"), site.path("victim"));
    fs::create_dir(&victim).unwrap();
    fs::write(victim.join("file"), "").unwrap();
    for planted in ["wal", "index", "download", "download/snap"] {
        let _ = fs::remove_dir_all(&into);
        fs::create_dir_all(into.join(planted).parent().unwrap()).unwrap();
        fs::write(into.join("unfinished"), "restoring\nnone\n\nwalctl restore\n").unwrap();
        std::os::unix::fs::symlink(&victim, into.join(planted)).unwrap();
        std::os::unix::fs::chown(&into, Some(1234), None).unwrap();
        for source in [URL, site.path("backup").to_str().unwrap()] {
            let output = site.resume_restore(source, "");
            assert!(
                output.code == 1 && output.stderr.contains("symlink"),
                "{output:?}"
            );
            assert_eq!(files::tree(&victim).len(), 1);
        }
    }
}

#[test]
#[ignore = "needs rclone"]
fn a_first_log_is_refused_if_the_bucket_has_a_copy_or_cannot_tell() {
    let site = Site::new();
    let begin = |name| bootstrap_alone(site.s3.walctl(), &format!("new:{URL}"), &site.path(name), 0);
    assert_eq!(begin("first").code, 0);
    site.upload("backup");
    let refusal = begin("second");
    assert!(
        refusal.code == 1 && refusal.stderr.contains("Restore that copy"),
        "{refusal:?}"
    );
    site.s3.refuse(|_| true);
    assert!(begin("second").stderr.contains("cannot list"));
    assert!(site.path("first/control").exists() && !site.path("second").exists());
}

/// The variable of the guide's table that has this name.
fn documented(name: &str) -> (&str, &'static str) {
    let guide = include_str!("../../../docs/guides/backup.md");
    let (_, rest) = guide.split_once(&format!("`{name}=")).unwrap();
    (name, rest.split_once('`').unwrap().0)
}

#[test]
#[ignore = "needs rclone"]
fn the_documented_variables_suit_object_lock_and_a_bucket_without_bulk_deletes() {
    let site = Site::new();
    site.s3.refuse(|head| {
        let lacks_checksum = head.starts_with("put ") && !head.contains("x-amz-checksum-sha256");
        lacks_checksum || (head.starts_with("post ") && head.contains("?delete"))
    });
    let [checksum, single_deletes] = ["AWS_CHECKSUM_ALGORITHM", "AWS_DISABLE_BULK_DELETE"].map(documented);
    let upload = |name, variables: &[(&str, &str)]| {
        let mut command = site.s3.walctl();
        command.envs(variables.iter().copied());
        site.try_upload_with(command, &site.primary, name)
    };
    assert_eq!(upload("old", &[]).code, 1);
    assert_eq!(upload("old", &[checksum]).code, 0);
    site.s3.age(100 * DAY);
    site.primary.ask("SET later 1");
    assert!(upload("new", &[checksum]).stderr.contains("the old ones stay"));
    assert_eq!(site.generations().len(), 2);
    assert_eq!(upload("new", &[checksum, single_deletes]).code, 0);
    assert_eq!(site.generations().len(), 1);
}

#[test]
#[ignore = "needs rclone"]
fn the_documented_variable_makes_walctl_trust_a_private_ca() {
    let primary = Node::primary(options());
    let identity = Authority::new(primary.dir.path(), "ca").issue("bucket");
    let flags = [("cert", &identity.cert), ("key", &identity.key)]
        .map(|(name, file)| format!("--{name}={}", file.display()));
    let site = Site {
        primary,
        s3: S3::start_with(&flags),
    };
    let [(endpoint, url), ..] = site.s3.env();
    let upload = |variable: &str| {
        let mut command = site.s3.walctl();
        command
            .env(endpoint, url.replace("http:", "https:"))
            .env(variable, &identity.ca);
        site.try_upload_with(command, &site.primary, "backup")
    };
    assert_eq!(upload("UNRELATED").code, 1);
    let trusting = upload(documented("SSL_CERT_FILE").0);
    assert_eq!(trusting.code, 0, "{trusting:?}");
}
