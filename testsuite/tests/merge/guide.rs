//! The transcripts of the guide "Undo a deletion", with a real server.

use std::process::Command;

use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::binaries;

use super::support::undelete_from_now;
use crate::results::support::{assert_replays, fill};

const GUIDE: &str = include_str!("../../../docs/guides/undo-a-deletion.md");

/// Replaces each word that differs between runs: a time, an id, an address or a path.
fn shape(line: &str) -> String {
    let varies =
        |word: &str| word.contains('/') || (word.len() > 12 && word.contains(|c: char| c.is_ascii_digit()));
    Vec::from_iter(line.split(' ').map(|word| if varies(word) { "_" } else { word })).join(" ")
}

#[test]
fn the_commands_print_what_the_guide_shows() {
    let node = Node::primary(options());
    fill(&node, 0..100);
    let since = undelete_from_now(&node);
    node.ask(&format!(
        "DEL {}",
        Vec::from_iter((0..20).map(|n| format!("op:{n}"))).join(" ")
    ));

    let blocks = Vec::from_iter(GUIDE.split("```console\n$ walctl ").skip(1));
    assert_eq!(blocks.len(), 2);
    for block in blocks {
        let (arguments, shown) = block.split_once("```").unwrap().0.split_once('\n').unwrap();
        let arguments = arguments
            .replace("/var/lib/idemd", node.data.to_str().unwrap())
            .replace("127.0.0.1:6379", &node.address.to_string())
            .replace("--undelete-since 2027-01-31T14:05:00Z", &since);
        let output = Command::new("sh")
            .args(["-c", &format!("\"$0\" {arguments} 2>&1")])
            .arg(binaries::walctl())
            .current_dir(node.dir.path())
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{printed}");
        let [shown_shape, printed_shape] =
            [shown, &printed].map(|text| Vec::from_iter(text.lines().map(shape)));
        let matches = match shown_shape.split_first() {
            Some((first, end)) if first == "..." => printed_shape.ends_with(end),
            _ => printed_shape == shown_shape,
        };
        assert!(matches, "{printed}");
    }
    assert_replays(&node, 0..100);
}
