//! idemctl outside Kubernetes, and the programs as process 1 of a container.

use std::fs;
use std::path::Path;
use std::process::Command;

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options, reserve_port};
use idem_harness::process::{Daemon, binaries};
use idem_harness::shards::Shards;
use idem_harness::site::Site;
use idem_harness::wait::{TIMEOUT, wait_until};

use crate::console::get;
use crate::support::{abandon, check, install, run, shell};

const POD: &str = "idemd-0.idemd.shop.svc.cluster.local";

/// A stand-in for kubectl, which names the port in the file `POD-NAME` as the local one. Each call removes that file's first
/// line, unless it is the last.
const KUBECTL: &str = r#"echo "$$ $* $REDISCLI_AUTH" >> calls
[ -e "${4#pod/}" ] || { echo "a warning" >&2; echo "Error from server (NotFound)" >&2; exit 1; }
[ ! -e slow ] || sleep 3
port=$(head -1 "${4#pod/}"); sed -i '1{$!d}' "${4#pod/}"
echo "Forwarding from 127.0.0.1:$port -> ${5#:}"
exec sleep 600"#;

fn with_kubectl(dir: &Path, line: &str) -> Command {
    let mut command = shell(dir);
    command.arg(format!("PATH=$PWD:$PATH exec idemctl {line}"));
    command
}

/// The stand-ins that still run.
fn running(dir: &Path) -> Vec<String> {
    let calls = fs::read_to_string(dir.join("calls")).unwrap_or_default();
    let pids = calls.lines().filter_map(|line| line.split(' ').next());
    pids.filter(|pid| Path::new("/proc").join(pid).exists())
        .map(String::from)
        .collect()
}

fn kill(signal: &str, pid: &str) {
    check(
        &run(shell(Path::new("/")).arg(format!("kill -{signal} {pid}"))),
        0,
        "",
    );
}

#[test]
fn a_forward_verifies_the_real_name_and_ends_with_idemctl() {
    let site = Site::create();
    let dir = site.dir.path();
    let identity = site.authority.issue_for("pod", &[POD, "127.0.0.1"]);
    let node = Node::primary(
        site.with_users(options())
            .identity(&identity)
            .tls_only(identity.tls()),
    );
    install(&dir.join("kubectl"), KUBECTL);
    let status = |host: &str, password: &str| {
        let flags = site.client_flags().join(" ");
        let line = format!("status {host}:6380 --port-forward --user operator {flags}");
        run(with_kubectl(dir, &line).env("REDISCLI_AUTH", password))
    };
    check(
        &status(POD, "CHANGE-operator"),
        1,
        "kubectl port-forward has ended: Error from server (NotFound)",
    );
    fs::write(dir.join("idemd-0"), node.address.port().to_string()).unwrap();
    check(
        &status("idemd-0.other.shop.svc", "CHANGE-operator"),
        1,
        "is not valid for idemd-0.other",
    );
    check(&status(POD, "wrong"), 1, "rejects the user or the password");
    fs::write(dir.join("slow"), "").unwrap();
    check(&status(POD, "CHANGE-operator"), 0, "healthy");
    let calls = fs::read_to_string(dir.join("calls")).unwrap();
    assert_eq!(
        calls
            .matches(" port-forward --namespace shop pod/idemd-0 :6380 \n")
            .count(),
        4,
        "{calls}"
    );
    assert_eq!(running(dir), [""; 0]);
}

#[test]
fn a_forward_starts_again_and_ends_with_a_signal() {
    let node = Node::primary(options());
    let (_socket, closed) = reserve_port();
    let dir = node.dir.path();
    install(&dir.join("kubectl"), KUBECTL);
    // The first forward leads to a pod that is gone. The full memory then keeps idemctl waiting.
    fs::write(
        dir.join("idemd-0"),
        format!("{}\n{}\n", closed.port(), node.address.port()),
    )
    .unwrap();
    node.ask("SET k v; CONFIG SET maxmemory 1");
    let idemctl = Daemon::start(&mut with_kubectl(
        dir,
        &format!("status {POD} --port-forward --wait"),
    ));
    idemctl.logged("waiting: memory");
    let old = running(dir);
    kill("KILL", &old[0]);
    wait_until("another kubectl runs", || {
        running(dir).iter().any(|pid| *pid != old[0])
    });
    kill("TERM", &idemctl.pid().to_string());
    assert_eq!(idemctl.wait_exit(TIMEOUT).unwrap().code(), Some(143));
    assert_eq!(running(dir), [""; 0]);
}

#[test]
fn the_console_outlives_its_forward_and_its_commands_start_their_own() {
    let node = Node::primary(options());
    let dir = node.dir.path();
    install(&dir.join("kubectl"), KUBECTL);
    fs::write(dir.join("idemd-0"), node.address.port().to_string()).unwrap();
    abandon(&node, ["shop:charge:1001"]);
    let console = Daemon::start(&mut with_kubectl(dir, &format!("console {POD} --port-forward")));
    let url = console.ready_line();
    let matches = || get(&url, "list", &[("search", "1001")])["total"].clone();
    assert_eq!(matches(), 1);
    assert_eq!(get(&url, "status", &[])["status"]["nodes"][0]["state"], "ok");
    let [old] = &running(dir)[..] else {
        panic!("all requests share one kubectl: {:?}", running(dir));
    };
    kill("KILL", old);
    wait_until("the list comes through another kubectl", || {
        matches() == 1 && running(dir).iter().any(|pid| pid != old)
    });

    let operation = get(&url, "key", &[("key", "shop:charge:1001")]);
    let abort = operation["choices"]["commands"][1]["command"].as_str().unwrap();
    assert!(abort.contains(POD) && abort.contains("--port-forward"), "{abort}");
    check(
        &run(shell(dir).arg(format!("PATH=$PWD:$PATH {abort}"))),
        0,
        "aborted",
    );
    assert_eq!(matches(), 0);
    kill("TERM", &console.pid().to_string());
    assert!(console.wait_exit(TIMEOUT).is_some());
    assert_eq!(running(dir), [""; 0]);
}

#[test]
fn a_primary_that_rejects_only_idemctl_is_not_missing() {
    let site = Site::create();
    let cluster = Cluster::with_witness(&site.with_users(options()));
    let primary = cluster.primary();
    cluster[primary].ask("ACL SETUSER operator off");
    let expected = format!("cannot reach the primary {}", cluster[primary].address);
    let idemctl = |command: &str, other: usize| {
        let line = format!(
            "idemctl {command} {} --user operator --timeout 1s",
            cluster[other].address
        );
        run(shell(site.dir.path())
            .arg(line)
            .env("REDISCLI_AUTH", "CHANGE-operator"))
    };
    // In the second round, only the witness answers.
    for other in cluster.others(primary) {
        for (command, code) in [("status", 2), ("pending", 1), ("failover", 1), ("horizon", 1)] {
            let output = idemctl(command, other);
            check(&output, code, &expected);
            assert!(!output.stdout.contains("no-primary"), "{output:?}");
        }
        cluster[other].ask("ACL SETUSER operator off");
    }
}

#[test]
fn a_shard_whose_primary_rejects_only_idemctl_is_not_down() {
    let site = Site::create();
    let mut shards = Shards::start(&[1, 3], &site.with_users(options()));
    let password = site.dir.path().join("password");
    fs::write(&password, "CHANGE-operator").unwrap();
    shards.flags = format!("--user operator --password-file {}", password.display());
    shards.create(&[0, 1]);
    let primary = &shards[1].nodes()[shards[1].cluster().wait_until_whole()];
    primary.ask("ACL SETUSER operator off");
    for command in ["status", "shards rebalance --timeout 1s"] {
        let output = shards.idemctl(&format!("{command} {}", shards[0].addresses()));
        check(
            &output,
            2,
            &format!("cannot reach the primary {}", primary.address),
        );
        assert!(!output.stdout.contains("critical"), "{output:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn each_program_ends_on_a_signal_as_process_1() {
    let site = Site::create();
    let (_socket, closed) = reserve_port();
    let gateway = format!(
        "--listen 127.0.0.1:0 --upstream http://{closed} --store redis://{closed} --namespace n --scope host --principal auth-url=http://{closed}"
    );
    let node = Node::primary(options());
    // Both servers are still starting, because their primary is missing. walctl logs nothing, and creates its directory.
    for (program, arguments, words) in [
        (binaries::idemctl(), format!("status {closed} --wait"), "waiting"),
        (
            binaries::walctl(),
            format!("fetch {} --into backup", node.address),
            "",
        ),
        (
            binaries::idemd(),
            format!("--port 0 --dir data --replicaof {closed}"),
            "reading the log",
        ),
        (binaries::gateway(), gateway, "unusable"),
    ] {
        for signal in ["TERM", "INT"] {
            let mut command = Command::new("unshare");
            command
                .args(["--pid", "--kill-child"])
                .arg(program)
                .args(arguments.split(' '));
            let unshare = Daemon::start(command.current_dir(site.dir.path()));
            let backup = site.dir.path().join("backup");
            wait_until(words, || {
                unshare.stderr().contains(words) && backup.exists() == words.is_empty()
            });
            let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", unshare.pid()));
            assert!(!unshare.has_exited(), "{}", unshare.stderr());
            kill(signal, &children.unwrap());
            assert!(
                unshare.wait_exit(TIMEOUT).is_some(),
                "{program:?} ignores SIG{signal}"
            );
            let _ = fs::remove_dir_all(backup);
        }
    }
}
