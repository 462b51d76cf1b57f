//! A merge that cannot succeed, or that lacks consent, writes nothing.

use idem_testsuite::nodes::{Node, options, reserve_port};
use idem_testsuite::{files, walctl};

use super::support::{INCOMPLETE, assert_stored, consent, merge, stop_with_consent, writes};

#[test]
fn each_refusal_gives_its_reason_and_changes_nothing() {
    let source = Node::primary(options());
    source.ask("IDEM k BEGIN f a 600000; SELECT 9; IDEM far BEGIN f a 600000");
    let target = Node::primary(options().option("databases", "4"));
    let flag = consent(&source);
    source.stop();
    let (source_files, before) = (files::tree(&source.data), writes(&target));
    let own = format!("--source-deployment {}", target.ask("DEPLOYMENT"));
    let empty = target.dir.path().join("empty");
    std::fs::create_dir(&empty).unwrap();

    for (path, flags, code, words) in [
        (&source.data, "--prefix k".to_owned(), 6, "may belong to staging"),
        (
            &source.data,
            format!("--prefix k {own}"),
            6,
            "the id of no source",
        ),
        (&source.data, flag.clone(), 1, "database 9"),
        (
            &source.data,
            format!("{flag} --prefix k --dry-run"),
            INCOMPLETE,
            "offered: 0 results and 1 pending",
        ),
        (
            &source.data,
            format!("{flag} --prefix k --user nobody"),
            1,
            "needs a password",
        ),
        (
            &source.data,
            format!("{flag} --prefix k*"),
            INCOMPLETE,
            "offered: 0 results and 0 pending",
        ),
        (&empty, flag.clone(), 1, "contains no log"),
        (&empty.join("missing"), flag.clone(), 1, "missing"),
    ] {
        let refusal = merge(path, &target, &flags);
        assert!(
            refusal.code == code && refusal.stderr.contains(words),
            "{flags}: {refusal:?}"
        );
    }

    let (_reservation, closed) = reserve_port();
    for (flags, words) in [
        (format!("--to {}", target.address), "add --yes"),
        (format!("--to {closed} --yes"), "Check --to"),
        (
            format!(
                "--to {} --yes --list-dir {}",
                target.address,
                source.data.display()
            ),
            "inside the data directory",
        ),
        (
            format!(
                "--to {} --yes --list-dir {}/none",
                target.address,
                empty.display()
            ),
            "Pass --list-dir",
        ),
    ] {
        let flags = format!("{flags} {flag} --prefix k");
        let refusal = walctl::run("merge", &source.data, &Vec::from_iter(flags.split(' ')));
        assert!(
            refusal.code == 1 && refusal.stderr.contains(words),
            "{flags}: {refusal:?}"
        );
    }
    assert_eq!(writes(&target), before);
    assert!(files::tree(&source.data) == source_files);
}

#[test]
fn the_operator_of_the_guides_may_merge_and_a_worker_may_not() {
    let source = Node::primary(options());
    source.ask("IDEM shop:1 BEGIN f a 600000; IDEM shop:2 BEGIN f a 600000 HOLD 1 KEEP");
    // Neither limit applies to a merge.
    let target = Node::primary(
        options()
            .option("key-prefixes", "shop:=1")
            .option("idem-max-ttl-ms", "1000"),
    );
    let users = "ACL SETUSER worker on >secret ~* +@all -@admin; ACL SETUSER operator on >secret ~* &* +@all -@write +idem -debug -idemrepl";
    assert_eq!(target.ask(users), "OK; OK");
    let flag = stop_with_consent(&source);
    let password = target.dir.path().join("password");
    std::fs::write(&password, "secret").unwrap();
    let run = |user| {
        merge(
            &source.data,
            &target,
            &format!("{} --user {user} --password-file {}", flag, password.display()),
        )
    };
    for (user, words) in [("worker", "NOPERM"), ("stranger", "WRONGPASS")] {
        let refusal = run(user);
        assert!(refusal.code == 1 && refusal.stderr.contains(words), "{refusal:?}");
    }
    assert_stored(&run("operator"), 0, 0, 2);
}

/// The server closes the connection for such an argument, and a merge must not take that for a failover.
#[test]
fn a_record_above_the_servers_limit_is_named() {
    let source = Node::primary(options());
    let result = "r".repeat(2000);
    source.ask(&format!(
        "IDEM large BEGIN f a 600000; IDEM large COMPLETE f a {result}"
    ));
    let target = Node::primary(options().option("proto-max-bulk-len", "1kb"));
    let flag = stop_with_consent(&source);
    let refusal = merge(&source.data, &target, &flag);
    let is_named =
        ["the record of large", "proto-max-bulk-len is 1024"].map(|words| refusal.stderr.contains(words));
    assert!(refusal.code == 1 && is_named == [true; 2], "{refusal:?}");
    assert_eq!(target.ask("CONFIG SET proto-max-bulk-len 4kb"), "OK");
    assert_stored(&merge(&source.data, &target, &flag), 0, 1, 0);
}
