//! The console's search and filters, with the texts that operators paste.

use idem_harness::nodes::{Node, options};
use serde_json::{Value, json};

use crate::console::{get, start, start_with};
use crate::support::{HOSTILE, abandon, abandon_kept, idemctl, wait_for_holds, without_horizon};

/// Each record or row as `KEY DB STATE`, sorted.
fn names(records: &Value) -> Vec<String> {
    let name = |record: &Value| {
        format!(
            "{} {} {}",
            record["key"].as_str().unwrap(),
            record["db"],
            record["state"].as_str().unwrap()
        )
    };
    let mut names = Vec::from_iter(records.as_array().unwrap().iter().map(name));
    names.sort();
    names
}

/// The records with exactly this key, and the unfinished operations that contain it. Both answers must be complete.
fn search(url: &str, text: &str) -> [Vec<String>; 2] {
    let [lookup, list] = ["records", "list"].map(|endpoint| get(url, endpoint, &[("search", text)]));
    assert_eq!(
        [&lookup["doubt"], &list["gaps"]],
        [&Value::Null, &json!([])],
        "{text:?}"
    );
    [names(&lookup["records"]), names(&list["operations"])]
}

#[test]
fn a_pasted_text_finds_its_record_or_the_unfinished_operations_that_contain_it() {
    let node = without_horizon(Node::primary(options()));
    abandon(
        &node,
        ["shop:charge:1001", " padded", "padded", r"C:\dir", "'quoted'"],
    );
    abandon_kept(&node, [("freed", 0)]);
    let label: [&[u8]; 4] = [b"NAME", b"POST /pay", b"NOTE", b"Order 77 of Ada"];
    let begin: [&[u8]; 6] = [b"IDEM", b"web:{9ab4}", b"BEGIN", b"f", b"o", b"600000"];
    node.client().call(&[&begin[..], &label].concat()).unwrap();
    node.ask(
        "IDEM freed ABORT f dead; IDEM paid:1001 BEGIN f o 600000; IDEM paid:1001 COMPLETE f o receipt; IDEM twice BEGIN f o 600000; \
         SELECT 3; IDEM twice BEGIN f o 600000; IDEM mail:1001 BEGIN f o 600000",
    );
    let (_console, url) = start(&node);
    let order = "shop:charge:1001 0 abandoned";
    let [request, mail] = ["web:{9ab4} 0 running", "mail:1001 3 running"];
    let twice = ["twice 0 running", "twice 3 running"];
    let padded = [" padded 0 abandoned", "padded 0 abandoned"];
    let cases: &[(&str, &[&str], &[&str])] = &[
        ("shop:charge:1001", &[order], &[order]),
        (" shop:charge:1001", &[order], &[order]),
        ("\u{a0}shop:charge:1001\u{200b}\r\n", &[order], &[order]),
        ("'shop:charge:1001'", &[order], &[order]),
        ("“shop:charge:1001” ", &[order], &[order]),
        ("'web:{9ab4}'", &[request], &[request]),
        ("paid:1001", &["paid:1001 0 completed"], &[]),
        ("freed", &["freed 0 aborted"], &[]),
        ("mail:1001", &[mail], &[mail]),
        ("twice", &twice, &twice),
        ("twice --db 3", &twice[1..], &twice[1..]),
        // The text as typed comes before its cleaned form.
        (" padded", &padded[..1], &padded),
        ("padded ", &padded[1..], &padded),
        ("'quoted'", &["'quoted' 0 abandoned"], &["'quoted' 0 abandoned"]),
        (r"C:\dir", &[r"C:\\dir 0 abandoned"], &[r"C:\\dir 0 abandoned"]),
        // Parts of a key, a note or a name.
        ("1001", &[], &[mail, order]),
        ("\t1001 ", &[], &[mail, order]),
        ("#1001", &[], &[mail, order]),
        ("shop:charge:100", &[], &[order]),
        ("'web:{9AB", &[], &[request]),
        ("order\u{a0}77", &[], &[request]),
        ("'POST /pay'", &[], &[request]),
        (r"\", &[], &[r"C:\\dir 0 abandoned"]),
        ("'", &[], &["'quoted' 0 abandoned"]),
        ("*", &[], &[]),
        ("shop:charge:10011", &[], &[]),
    ];
    for (text, records, unfinished) in cases {
        assert_eq!(search(&url, text), [*records, *unfinished], "{text:?}");
    }
    assert_eq!(get(&url, "records", &[("search", " '1001' ")])["key"], "1001");
    for prefix in [" shop:", "'shop:charge:'", r"\x73hop"] {
        assert_eq!(
            names(&get(&url, "list", &[("prefix", prefix)])["operations"]),
            [order]
        );
    }

    // The dialog has the summary's words. An address can name a fragment, about which it promises nothing.
    let state = |key| {
        get(&url, "key", &[("key", key)])["rows"][1][1]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let summary = get(&url, "status", &[])["parts"].clone();
    let words = summary
        .as_array()
        .unwrap()
        .iter()
        .map(|part| part[0].as_str().unwrap());
    let states = ["paid:1001", "twice", "padded", "freed"].map(state);
    assert_eq!(
        Vec::from_iter(words),
        states.each_ref().map(|text| text.split(':').next().unwrap())
    );
    assert!(state("1001").starts_with("no record has exactly") && !state("1001").contains("retry"));
}

#[test]
fn each_printed_form_of_a_hostile_key_opens_it() {
    let node = Node::primary(options());
    abandon(&node, HOSTILE);
    let (_console, url) = start(&node);
    let table = idemctl(&node, "pending ADDR").stdout;
    let rows = get(&url, "list", &[])["operations"].clone();
    assert_eq!(rows.as_array().unwrap().len(), HOSTILE.len());
    for row in rows.as_array().unwrap() {
        let listed = row["key"].as_str().unwrap();
        let dialog = get(&url, "key", &[("key", listed)]);
        let word = dialog["rows"][0][1].as_str().unwrap();
        assert!(table.lines().any(|line| line.starts_with(word)), "{word}");
        for text in [listed, word, &format!(" {word}\n")] {
            assert_eq!(
                search(&url, text)[0],
                [format!("{listed} 0 abandoned")],
                "{text:?}"
            );
        }
    }
}

#[test]
fn a_teams_user_is_told_that_its_search_is_incomplete() {
    let node = Node::primary(options());
    abandon(&node, ["mail:1001", "payments:1001"]);
    node.ask("ACL SETUSER mail on >secret ~mail:* +idem +idemscan +get +info +select +nodes");
    let password = node.dir.path().join("password");
    std::fs::write(&password, "secret").unwrap();
    let (_console, url) = start_with(
        &node,
        &["--user", "mail", "--password-file", password.to_str().unwrap()],
    );
    for _ in 0..3 {
        let list = get(&url, "list", &[("search", "1001")]);
        assert_eq!(names(&list["operations"]), ["mail:1001 0 abandoned"]);
        assert_eq!(
            list["gaps"],
            json!(["the console's user may read only some keys"])
        );
    }
    assert_eq!(node.number("acl_access_denied_key"), 0, "an alert counts these");
    let lookup = |text| get(&url, "records", &[("search", text)]);
    assert!(
        lookup("payments:1001")["doubt"]
            .as_str()
            .unwrap()
            .contains("NOPERM")
    );
    assert_eq!(names(&lookup(" mail:1001")["records"]), ["mail:1001 0 abandoned"]);
}

#[test]
fn hosts_are_counted_before_their_processes_and_the_filter_takes_each_form_of_a_worker() {
    let node = Node::primary(options());
    let owner = |host: &str, pid: u32, order: u32| format!("idemd1:{order:032x}@{host}:{pid}");
    for (host, processes) in [("web-1", 1), ("web-12", 25), ("web-3", 20)] {
        let begin = |order| {
            let owner = owner(host, 4711 + order % processes, order);
            format!("IDEM {host}:{order} BEGIN f {owner} 600000 HOLD 1")
        };
        node.ask(&Vec::from_iter((0..100).map(begin)).join("; "));
    }
    node.ask("IDEM opaque BEGIN f 7c4a8d09 600000 HOLD 1");
    wait_for_holds(&node);
    let (_console, url) = start(&node);
    let list = |worker: &str| get(&url, "list", &[("worker", worker)]);
    let hosts = json!([["web-1", 100], ["web-12", 100], ["web-3", 100]]);
    assert_eq!(list("")["hosts"], json!({ "largest": hosts, "rest": 1 }));
    assert_eq!(list("")["processes"]["largest"], json!([]));
    let processes = list("web-12")["processes"].clone();
    assert_eq!(
        [&processes["largest"][0], &processes["rest"]],
        [&json!(["web-12 (pid 4711)", 4]), &json!(52)]
    );

    let whole = owner("web-12", 4711, 0);
    for (worker, total) in [
        ("web-1", 100),
        (" WEB-12\u{a0}", 100),
        ("web-1:4711", 100),
        ("web-12:4711", 4),
        ("web-12 (pid 4711)", 4),
        (&whole, 4),
        (&format!("'{whole}'"), 4),
        (&format!("--owner {whole}"), 4),
        ("7c4a8d09", 1),
        ("web-12:471", 0),
        ("web", 0),
    ] {
        assert_eq!(list(worker)["total"], total, "{worker}");
    }
}
