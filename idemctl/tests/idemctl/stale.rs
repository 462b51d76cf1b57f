//! Decisions that reach the server after a newer attempt has taken the key.
//!
//! The operator inspects an order, and the provider has no charge. Then a retry charges, and loses the provider's reply. An abort
//! of that attempt would let the next retry charge again.

use std::collections::BTreeMap;
use std::fs;

use idem_cli::text::now_ms;
use idem_harness::nodes::{Node, options, with_shifted_clock};
use idem_harness::wait::wait_until;

use crate::support::{
    HOSTILE, HOUR_MS, abandon, abandon_kept, abandoned_before, check, idemctl, json_lines, run, shell,
    without_horizon,
};

/// A hundred abandoned orders without a charge, and the provider's ledger.
struct Shop {
    node: Node,
    charges: BTreeMap<String, u32>,
}

impl Shop {
    fn after_outage() -> Shop {
        let node = without_horizon(Node::primary(options()));
        let charges = BTreeMap::from_iter((0..100).map(|order| (format!("order:{order}"), 0)));
        abandon_kept(&node, charges.keys().map(|key| (&**key, 0)));
        fs::write(node.dir.path().join("FILE"), "\"declined\"").unwrap();
        Shop { node, charges }
    }

    /// A resolver frees each order, or REPEAT takes it over. That attempt charges, and is abandoned too.
    fn newer_attempts_charge(&mut self) {
        for (index, (key, charges)) in self.charges.iter_mut().enumerate() {
            let begin = format!("IDEM {key} BEGIN f successor 86400000 HOLD 1 KEEP");
            let reply = match index % 2 {
                0 => self.node.ask(&format!("IDEM {key} ABORT f dead; {begin}")),
                _ => self.node.ask(&format!("{begin} REPEAT 3600000")),
            };
            assert!(reply.ends_with("[acquired]"), "{reply}");
            *charges += 1;
        }
        abandon(&self.node, ["timer"]);
    }

    /// Retries each order, which charges if it acquires the key. Then checks the ledger, and that no decision has changed a record.
    fn assert_one_charge_each(mut self) {
        let mut replies = Vec::new();
        for (key, charges) in &mut self.charges {
            let reply = self
                .node
                .ask(&format!("IDEM {key} BEGIN f retry 86400000 HOLD 60000 KEEP"));
            *charges += u32::from(reply == "[acquired]");
            replies.push(reply);
        }
        self.charges.retain(|_, charges| *charges != 1);
        assert_eq!(self.charges, BTreeMap::new(), "orders without exactly one charge");
        assert!(
            replies
                .iter()
                .all(|reply| reply.starts_with("[abandoned successor ")),
            "{replies:?}"
        );
    }
}

/// The command in the text of `inspect` that has `flag`.
fn printed_command(node: &Node, arguments: &str, flag: &str) -> String {
    let text = idemctl(node, &format!("inspect ADDR {arguments}")).stdout;
    let mut commands = text.lines().filter_map(|line| line.strip_prefix("  $ "));
    commands.find(|line| line.contains(flag)).expect(&text).to_owned()
}

#[test]
#[ignore = "slow"]
fn a_hundred_late_decisions_about_single_keys_cause_no_second_charge() {
    let mut shop = Shop::after_outage();
    let forms = [
        ("--abort", ""),
        ("--abort", " --force"),
        ("--completed", ""),
        ("--completed", " --force"),
        ("--abort", " --json"),
    ];
    let decisions = shop.charges.keys().zip(forms.iter().cycle());
    let commands =
        Vec::from_iter(decisions.map(|(key, (flag, more))| printed_command(&shop.node, key, flag) + more));
    shop.newer_attempts_charge();
    let outputs = Vec::from_iter(
        commands
            .iter()
            .map(|command| run(shell(shop.node.dir.path()).arg(command))),
    );
    shop.assert_one_charge_each();
    for output in outputs {
        check(&output, 2, "the provider's answer is outdated");
        let text = output.stdout + &output.stderr;
        assert!(
            ["successor", "--owner", "resolve"]
                .iter()
                .all(|hint| !text.contains(hint)),
            "{text}"
        );
    }
}

#[test]
fn a_late_decision_about_a_hundred_keys_causes_no_second_charge() {
    let mut shop = Shop::after_outage();
    abandon_kept(&shop.node, [("order:not-retried", 0)]);
    let time = abandoned_before(&shop.node);
    shop.newer_attempts_charge();
    let outputs = ["--abort", "--completed FILE"].map(|action| {
        idemctl(
            &shop.node,
            &format!("resolve ADDR --prefix order: {time} {action} --yes"),
        )
    });
    shop.assert_one_charge_each();
    assert_eq!(
        outputs.each_ref().map(|output| &*output.stdout),
        ["aborted    order:not-retried\n", ""]
    );
    for output in outputs {
        check(&output, 0, "--abandoned-before excludes 100 abandoned operations");
    }
}

#[test]
fn a_repeated_abort_leaves_the_next_attempt_alone() {
    let node = without_horizon(Node::primary(options()));
    abandon_kept(&node, [("k", 0)]);
    let abort = printed_command(&node, "k", "--abort");
    let paste = || run(shell(node.dir.path()).arg(format!("{abort} --force")));
    check(&paste(), 0, "aborted");
    check(&paste(), 2, "missing");
    node.ask("IDEM k BEGIN f successor 86400000 HOLD 600000 KEEP");
    check(&paste(), 2, "another attempt has the key, and is pending");
    assert_eq!(node.ask("IDEM k COMPLETE f successor 1"), ":1");
    check(&paste(), 2, "another attempt has the key, and is completed");
}

#[test]
fn the_printed_commands_carry_any_owner_and_the_database_through_a_shell() {
    let node = Node::primary(options());
    let mut client = node.client();
    client.ask("SELECT 3");
    for suffix in HOSTILE {
        let owner = [b"-", suffix].concat();
        client
            .call(&[b"IDEM", b"k", b"BEGIN", b"f", &owner, b"600000", b"HOLD", b"1"])
            .unwrap();
        wait_until("the hold has ended", || {
            idemctl(&node, "inspect ADDR k --db 3")
                .stdout
                .contains("abandoned: ")
        });
        let abort = printed_command(&node, "k --db 3", "--abort");
        let json = &json_lines(&idemctl(&node, "inspect ADDR k --db 3 --json"))[0];
        assert_eq!(json["commands"][1]["command"], abort);
        check(&run(shell(node.dir.path()).arg(abort)), 0, "aborted    k --db 3");
    }
    node.ask("IDEM typed BEGIN f --abort 600000");
    check(
        &idemctl(&node, "resolve ADDR typed --owner --abort --abort --force"),
        0,
        "aborted",
    );
}

/// The operator can have read the time from either clock.
#[test]
#[ignore = "needs faketime"]
fn a_wrong_clock_selects_no_attempt_from_after_the_time() {
    let abort = |node: &Node, time_ms: u64| {
        idemctl(
            node,
            &format!("resolve ADDR --prefix k --abandoned-before {time_ms} --abort --yes"),
        )
    };
    let [behind, ahead] = ["-1h", "+1h"].map(|offset| Node::primary(with_shifted_clock(options(), offset)));
    let asked_ms = now_ms() - 60_000;
    abandon(&behind, ["k"]);
    abandon(&ahead, ["k"]);
    check(&abort(&ahead, asked_ms), 0, "excludes 1 abandoned operation");
    check(&abort(&ahead, asked_ms + HOUR_MS), 64, "in the future");
    check(&abort(&behind, asked_ms), 1, "in the future of");
    // The server's clock reaches any time at last. By then, its later holds seem to have ended before that time.
    let time = abandoned_before(&behind);
    let late = idemctl(&behind, &format!("resolve ADDR --prefix k {time} --abort --yes"));
    check(&late, 0, "excludes 1 abandoned operation");
    assert_eq!([&behind, &ahead].map(|node| node.ask("EXISTS k")), [":1", ":1"]);
}
