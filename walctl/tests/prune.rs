//! `walctl prune`.

use std::fs;

use crate::support::*;

const CUT: &str = "node/wal/cut-00000000000000000147-1767276000000.bin";

/// `node` has a cut file, and the segment that a repair has replaced.
fn with_old_files() -> Sandbox {
    let sandbox = Sandbox::new("clean");
    fixtures::copy("rot-in-the-middle", &sandbox.path("node"));
    sandbox.run("repair node --from data", 0);
    fs::write(sandbox.path(CUT), "a torn tail").unwrap();
    sandbox
}

#[test]
fn only_the_files_that_were_put_aside_are_removed() {
    let sandbox = with_old_files();
    let mut expected = fixtures::read(&sandbox.path("node"));
    expected.retain(|path, _| !path.starts_with("diverged") && !path.contains("cut-"));
    assert_eq!(sandbox.json("prune node --yes", 0)["removed"], 2);
    assert!(fixtures::read(&sandbox.path("node")) == expected);
    assert_eq!(sandbox.json("prune node", 0)["removed"], 0);
}

#[test]
fn nothing_is_removed_without_consent_or_without_a_usable_log() {
    let sandbox = with_old_files();
    let check = |line: &str, exit, message| {
        let before = image(&sandbox.path("node"));
        sandbox.expect(line, exit, message);
        assert!(image(&sandbox.path("node")) == before, "{line}");
    };
    check("prune node", 1, "add --yes");
    check("prune node --dry-run --yes", 0, "diverged/repair-20");
    check("prune node/diverged --yes", 1, "contains no log");

    let server = sandbox.lock("node");
    check("prune node --yes", 1, "in use");
    drop(server);

    fs::write(
        sandbox.path("node/unfinished"),
        "staging\nnone\n\nwalctl repair node\n",
    )
    .unwrap();
    check("prune node --yes", 1, "repeat `walctl repair node`");
    sandbox.remove("node/unfinished");

    sandbox.remove("node/control");
    check("prune node --yes", 5, "walctl repair");
}
