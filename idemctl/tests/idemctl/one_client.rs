//! idemctl and `walctl merge` take the same addresses and flags, and explain a failure in the same words.

use std::fs;
use std::time::Duration;

use idem_client::redis;
use idem_harness::nodes::{Node, asynchronous, options, reserve_port};
use idem_harness::process::binaries;
use idem_harness::process::program::Output;
use idem_tool_client::Tool;
use idem_tool_client::deployment::{Connection, Deployment};
use idem_tool_client::primary::Session;

use crate::support::{check, install, run, shell};

/// A stopped server with one result, and the flags that merge it into any other.
fn source() -> (Node, String) {
    binaries::walctl();
    let source = Node::primary(options());
    source.ask("IDEM paid BEGIN f o 600000; IDEM paid COMPLETE f o receipt");
    let merge = format!(
        "walctl merge {} --yes --original --source-deployment {}",
        source.data.display(),
        source.ask("DEPLOYMENT")
    );
    source.stop();
    (source, merge)
}

fn run_in(node: &Node, line: &str) -> Output {
    run(shell(node.dir.path()).arg(format!("PATH=$PWD:$PATH exec {line}")))
}

#[test]
fn both_tools_give_the_same_errors() {
    let (source, merge) = source();
    let (locked, other) = (Node::primary(asynchronous()), Node::primary(options()));
    // A promotion that has left the old primary running.
    let twin = Node::replica(locked.address, asynchronous());
    twin.catch_up(&locked);
    assert_eq!(twin.ask("REPLICAOF NO ONE FORCE"), "OK");
    fs::write(source.dir.path().join("wrong"), "wrong").unwrap();
    let (_reservation, closed) = reserve_port();
    let [one, twin, other] = [&locked, &twin, &other].map(|node| node.address);

    for (arguments, code, words) in [
        ("redis://user:secret@a:1".to_owned(), 64, "not a URL"),
        (closed.to_string(), 1, "start the server"),
        (format!("{one},{other}"), 1, "several deployments"),
        (
            format!("{one} --deployment {}", "0".repeat(31) + "1"),
            1,
            "belongs to the deployment",
        ),
        (format!("{one} --user ada --password-file wrong"), 1, "WRONGPASS"),
        (format!("{one} --password-file missing"), 1, "missing"),
        (format!("{one},{twin} --timeout 1ms"), 1, "more than one primary"),
    ] {
        let outputs = [
            format!("idemctl inspect {arguments} paid"),
            format!("{merge} --to {arguments}"),
        ]
        .map(|line| run_in(&source, &line));
        let [of_idemctl, of_walctl] = outputs.each_ref().map(|output| {
            check(output, code, words);
            let (_, error) = output.stderr.lines().last().unwrap().split_once(": ").unwrap();
            error.split(". Gave up after").next().unwrap()
        });
        assert!(of_walctl.starts_with(of_idemctl), "{outputs:?}");
    }
    assert_eq!(locked.ask("DBSIZE"), ":0");
}

#[test]
fn a_merge_reaches_a_pod_through_a_forward_and_ends_it() {
    let ((source, merge), target) = (source(), Node::primary(options()));
    let port = target.address.port();
    let kubectl = format!("echo $$ > pid; echo 'Forwarding from 127.0.0.1:{port} -> 6379'; exec sleep 600");
    install(&source.dir.path().join("kubectl"), &kubectl);
    let output = run_in(
        &source,
        &format!("{merge} --to idemd-0.idemd.shop.svc --port-forward"),
    );
    check(&output, 0, "idemd-0.idemd.shop.svc:6379");
    assert_eq!(target.ask("IDEM paid BEGIN f other 1000"), "[completed receipt]");
    let pid = fs::read_to_string(source.dir.path().join("pid")).unwrap();
    assert!(!fs::exists(format!("/proc/{}", pid.trim())).unwrap());
}

#[test]
fn a_select_that_the_server_runs_late_sends_no_command_to_its_database() {
    let node = Node::primary(options());
    let address = node.address.to_string();
    let tool = Tool {
        name: "test",
        note: |_| {},
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(async {
        let deployment = Deployment::at(&address, &Connection::default(), tool).unwrap();
        let mut session = Session::open(&deployment, &address, Duration::from_secs(3))
            .await
            .unwrap();
        node.pause();
        assert!(session.select(1).await.unwrap_err().is_timeout());
        node.resume();
        let set = redis::cmd("SET").arg(("k", "v")).take();
        session.query::<()>(0, &set).await.unwrap();
    });
    assert_eq!(node.ask("EXISTS k; SELECT 1; EXISTS k"), ":1; OK; :0");
}
