//! The users file, `requirepass` and protected mode.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use idem_testsuite::nodes::{Node, options};
use idem_testsuite::wait::wait_until;

use super::support::{USERS, ask, assert_closed, check, log_in, prepare, start, users_file};

#[test]
fn the_default_user_is_off_unless_the_file_names_it() {
    const STRANGER: &str = "GET k; FLUSHALL; IDEMREPL 1; AUTH default x";
    const REFUSED: &str = "-NOAUTH; -NOAUTH; -NOAUTH; -WRONGPASS";
    const OPEN: &str = "user default on nopass ~* &* +@all\n";
    for users in ["", "# no user yet\n", "user app on >CHANGE-app +idem ~*\n"] {
        check(&mut start(users).client(), STRANGER, REFUSED);

        // A reload closes the user again, and its connections.
        let node = start(OPEN);
        let (mut earlier, mut loader) = (node.client(), node.client());
        check(&mut earlier, "SET k v", "OK");
        fs::write(users_file(&node), users).unwrap();
        // The server's own reload can come first, and close this connection too.
        let _ = loader.call(&[b"ACL", b"LOAD"]);
        assert_closed(&mut earlier);
        check(&mut node.client(), STRANGER, REFUSED);
    }

    let node = start(&format!("{OPEN}{USERS}"));
    let mut earlier = node.client();
    check(&mut earlier, "PING", "PONG");
    fs::write(users_file(&node), USERS).unwrap();
    node.wait_for_log("reloaded the users");
    assert_closed(&mut earlier);
    check(&mut log_in(&node, "admin"), "ACL SAVE; ACL LOAD", "OK; OK");
    check(&mut node.client(), STRANGER, REFUSED);
}

#[test]
fn save_replaces_the_file_and_a_start_reads_the_same_users() {
    let mut node = start(&format!("# A comment.\r\n\n{USERS}"));
    let (path, mut admin) = (users_file(&node), log_in(&node, "admin"));
    fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
    let old = path.metadata().unwrap();
    check(
        &mut admin,
        "ACL SETUSER u on >CHANGE-u %R~a* %W~é &c +@write -idem|abort; ACL SETUSER v %R~* ~a %W~*; ACL SAVE",
        "OK; OK; OK",
    );
    check(
        &mut admin,
        r#"ACL SETUSER u "~a\nb"; ACL SETUSER "a\nb"; ACL SETUSER u "~\xff""#,
        "-ERR; -ERR; -ERR",
    );
    let (new, users) = (path.metadata().unwrap(), ask(&mut admin, "ACL LIST"));
    assert!(new.mode() == old.mode() && new.ino() != old.ino());
    assert!(!fs::read_to_string(&path).unwrap().contains("CHANGE"));
    node.options = options().port(node.address.port()).option("users-file", path);
    node.kill_and_start();
    assert_eq!(ask(&mut log_in(&node, "admin"), "ACL LIST"), users);
}

#[test]
fn a_bad_file_stops_a_start_and_changes_no_user() {
    let mut node = prepare(&USERS.replace("CHANGE-", "secret-"));
    node.options = node.options.clone().option("bind", "0.0.0.0");
    node.start();
    let (mut admin, other) = (node.client(), Node::new("other", node.options.clone()));
    check(&mut admin, "AUTH admin secret-admin", "OK");
    let users = ask(&mut admin, "ACL LIST");
    for (line, error) in [
        (
            "user b +nosuch",
            "users.acl:2: Error in applying operation '+nosuch'",
        ),
        ("user b on hunter2", "users.acl:2: Error in word 4"),
        ("user b <hunter2", "does not exist"),
        (">hunter2", "should start with user"),
        ("user a off", "Duplicate user 'a'"),
        ("user b (+get ~*)", "Selectors are not supported"),
        ("user default on nopass +ping", "--protected-mode no"),
        ("user default on >hunter2 >", "--protected-mode no"),
        (
            "user ada on >CHANGE-ada",
            "users.acl:2: The user has a placeholder",
        ),
        ("user ada on >hunter2 >CHANGE-operator", "placeholder"),
    ] {
        fs::write(users_file(&node), format!("user a on >hunter2\n{line}")).unwrap();
        let failure = other.refused_start();
        assert!(failure.code() == 2 && !other.data.exists());
        for text in [failure.stderr, ask(&mut admin, "ACL LOAD")] {
            assert!(
                text.contains(error) && !text.contains("hunter2"),
                "{line}: {text}"
            );
        }
    }
    check(
        &mut admin,
        "ACL SETUSER default on nopass; ACL SETUSER app +get +nosuch; CONFIG SET requirepass x",
        "-ERR; -ERR; -ERR",
    );
    check(&mut admin, "ACL SETUSER default on >", "-ERR");
    for page in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides")).unwrap() {
        let page = fs::read_to_string(page.unwrap().path()).unwrap();
        for rule in page.split(' ').filter(|word| word.starts_with(">CHANGE-")) {
            check(
                &mut admin,
                &format!("ACL SETUSER ada on {rule}"),
                "-ERR The user has a placeholder",
            );
        }
    }
    check(&mut admin, "CONFIG SET requirepass ''", "OK");
    assert_eq!(ask(&mut admin, "ACL LIST"), users);
}

#[test]
fn requirepass_protects_the_default_user_and_is_never_shown() {
    let options = options().option("bind", "0.0.0.0");
    let node = Node::primary(options.option("requirepass", "hunter1"));
    let mut client = node.client();
    check(
        &mut client,
        "PING; AUTH hunter1; CONFIG SET requirepass ''; CONFIG SET requirepass hunter2",
        "-NOAUTH; OK; -ERR; OK",
    );
    check(&mut node.client(), "AUTH hunter1; AUTH hunter2", "-WRONGPASS; OK");
    check(
        &mut client,
        "hunter2; AUHT hunter2; CONFIG SEET requirepass hunter2",
        "-ERR; -ERR; -ERR",
    );
    let shown = ask(
        &mut client,
        "ACL SETUSER u <hunter4; ACL SETUSER u >hunter3; CONFIG GET *; ACL LOG; ACL LIST; INFO all",
    );
    wait_until("the log has the last change", || {
        node.server()
            .stderr()
            .contains(r#"action="ACL SETUSER" object="u (redacted)""#)
    });
    assert!(
        !shown.contains("hunter") && !node.server().stderr().contains("hunter"),
        "{shown}"
    );
}

#[test]
fn no_error_of_an_option_repeats_a_password_and_requirepass_takes_no_placeholder() {
    let url = "redis://u:hunter2@127.0.0.1:1";
    let cases = [
        "replicaof",
        "cluster-nodes",
        "announce",
        "bind",
        "replica-announce-ip",
    ]
    .map(|name| (name, url));
    for (name, value) in cases.into_iter().chain([("requirepass", "CHANGE-hunter2")]) {
        let options = options().option("bind", "0.0.0.0").option(name, value);
        let failure = Node::new("options", options).refused_start();
        assert!(
            failure.stderr.contains(name) && !failure.stderr.contains("hunter2"),
            "{}",
            failure.stderr
        );
    }
}

#[test]
fn a_start_and_a_load_warn_about_unprotected_users() {
    let node = start(USERS);
    let logged = |words: &str| wait_until(words, || node.server().stderr().contains(words));
    logged("placeholder passwords of these users: admin, app");
    assert!(!node.server().stderr().contains("need no password"));
    fs::write(
        users_file(&node),
        "user default on nopass\nuser admin on >secret +@all\nuser b on >CHANGE-b",
    )
    .unwrap();
    check(&mut log_in(&node, "admin"), "ACL LOAD", "OK");
    logged("need no password");
    logged("placeholder passwords of these users: b");
}
