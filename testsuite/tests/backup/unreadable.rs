//! A restore needs only the copy that it restores, and a copy that is only unreadable is never called damaged.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_testsuite::files;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::binaries;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::walctl::{self, Output};

use super::bucket::Site;
use super::s3::URL;
use crate::results::support::{HOUR_MS, complete, fill_file};

/// Uploads a new generation from `node`. Returns its folder and its last lsn.
fn upload_generation(site: &Site, node: &Node, name: &str) -> (PathBuf, u64) {
    let earlier = site.generations();
    let end = site.try_upload(node, name).last()["lsn"].as_u64().unwrap();
    let folder = site.generations().difference(&earlier).next().unwrap().clone();
    (folder, end)
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, words: &str) {
    assert!(output.code == code && output.stderr.contains(words), "{output:?}");
}

#[test]
#[ignore = "needs rclone"]
fn an_archived_or_damaged_copy_fails_only_the_restores_that_need_it() {
    let site = Site::new();
    site.write(50..60);
    let first = site.primary.number("wal_lsn");
    site.write(60..70);
    let (old, old_end) = upload_generation(&site, &site.primary, "old");
    site.primary.save();
    site.write(70..80);
    let (new, new_end) = upload_generation(&site, &site.primary, "new");

    site.s3.archive(&old);
    site.assert_restores(URL, "", "new", new_end);
    assert_fails(
        &site.restore(URL, &format!("--to-lsn {first} --yes")),
        1,
        "is archived",
    );

    site.s3.archive(&new);
    assert_fails(&site.restore(URL, "--yes"), 1, "is archived");
    assert_fails(
        &site.restore(URL, &format!("--to-lsn {new_end} --yes")),
        1,
        "is archived",
    );
    assert_fails(
        &site.restore(URL, &format!("--to-lsn {old_end}")),
        1,
        "left behind",
    );
    site.assert_restores(URL, &format!("--to-lsn {old_end} --yes"), "old", old_end);

    site.s3.archive(Path::new("nothing"));
    let damage = |generation: &Path| {
        let manifests = files::tree(&site.s3.path(generation.join("complete")));
        manifests.keys().for_each(|manifest| files::flip(manifest, 10));
    };
    damage(&old);
    site.assert_restores(URL, "", "new", new_end);
    damage(&old);
    damage(&new);
    assert_fails(&site.restore(URL, "--yes"), 4, "is damaged");
}

#[test]
#[ignore = "needs rclone"]
fn an_archived_copy_of_another_history_is_left_to_the_operator() {
    let site = Site::new();
    let replica = Node::replica(site.primary.address, options());
    replica.catch_up(&site.primary);
    replica.promote_to_single();
    site.primary.wait_for("connected_slaves", "0");
    assert_eq!(site.primary.ask("REPLICAOF NO ONE SINGLE"), "OK");
    complete(&mut replica.client(), 100..120, HOUR_MS);
    let (promoted, _) = upload_generation(&site, &replica, "promoted");
    site.write(200..201);
    let (_, end) = upload_generation(&site, &site.primary, "abandoned");

    site.s3.archive(&promoted);
    let refused = site.restore(URL, "--yes");
    assert_fails(&refused, 1, "has another history");
    let url = refused.stderr.split_whitespace().last().unwrap();
    site.assert_restores(url, "", "abandoned", end);
}

const SERVICE: u32 = 65534;

#[test]
#[ignore = "needs root"]
fn a_file_that_only_root_can_read_is_named_and_fails_only_its_own_copy() {
    let primary = Node::primary(options());
    fill_file(&primary, 0..5);
    primary.save();
    let dir = TestDir::new("backups", 1);
    chown(dir.path(), Some(SERVICE), None).unwrap();
    // The service's user may be unable to reach the folder of the build.
    fs::copy(binaries::walctl(), dir.path().join("walctl")).unwrap();
    let as_service = |line: &str| {
        let mut command = Command::new("setpriv");
        command
            .args([
                &format!("--reuid={SERVICE}"),
                "--regid=65534",
                "--clear-groups",
                "./walctl",
            ])
            .args(line.split(' '))
            .current_dir(dir.path());
        let _ = fs::remove_dir_all(dir.path().join("restored"));
        walctl::output(&mut command)
    };
    let fetch = |name| {
        let end = primary.info("wal_lsn");
        format!("fetch {} --json --until-lsn {end} --into {name}", primary.address)
    };
    assert_eq!(as_service(&fetch("current.previous")).code, 0);
    complete(&mut primary.client(), 5..10, HOUR_MS);
    assert_eq!(as_service(&fetch("current")).code, 0);

    let restore = "restore current --json --yes --into restored";
    let forbid = |path: &Path, steps: &dyn Fn()| {
        let allowed = fs::metadata(path).unwrap().permissions();
        chown(path, Some(0), None).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o700)).unwrap();
        steps();
        chown(path, Some(SERVICE), None).unwrap();
        fs::set_permissions(path, allowed).unwrap();
    };
    forbid(&dir.path().join("current.previous"), &|| {
        assert_eq!(as_service(restore).last()["lsn"], primary.number("wal_lsn"));
    });
    let current = dir.path().join("current");
    let snapshot = files::tree(&current.join("snap")).pop_first().unwrap().0;
    let [segment, result] =
        [files::segments(&current), files::result_files(&current)].map(|all| all[0].clone());
    for path in [
        current.clone(),
        current.join("control"),
        current.join("wal"),
        segment,
        snapshot,
        result,
    ] {
        forbid(&path, &|| {
            for line in [&fetch("current"), restore, "verify current --json --max-age 5m"] {
                let output = as_service(line);
                let name = path.strip_prefix(dir.path()).unwrap().to_str().unwrap();
                let names_it = output.stderr.contains(name) && output.stderr.contains("Permission denied");
                let advises_new =
                    output.stderr.contains("new directory") || output.stderr.contains("new backup");
                assert!(
                    output.code != 0 && names_it && !advises_new,
                    "{line}, {name}: {output:?}"
                );
            }
        });
    }
    assert_eq!(as_service(&fetch("current")).code, 0);
}
