//! The replies of `COMMAND` and its subcommands, encoded and decoded in both protocol versions.

use idem_protocol::command::docs::{self, help_reply};
use idem_protocol::command::{self, CommandId};
use idem_protocol::resp::Args;
use idem_protocol::resp::Protocol::{self, Resp2, Resp3};
use idem_protocol::resp::encode::{Reply, encode};
use idem_protocol::resp::value::{ReplyDecoder, Value};

const NOTHING: &[&[u8]] = &[];

fn read(reply: &Reply<'_>, protocol: Protocol) -> Value {
    let mut bytes = Vec::new();
    encode(reply, protocol, &mut bytes);
    let mut decoder = ReplyDecoder::new();
    decoder.push(&bytes);
    let value = decoder.next().expect("well-formed").expect("whole");
    assert!(!decoder.in_reply());
    value
}

/// A value in one line: strings bare, arrays in brackets, sets in braces, maps as `{k: v}`.
fn show(value: &Value) -> String {
    let all = |items: &[Value]| items.iter().map(show).collect::<Vec<_>>().join(", ");
    match value {
        Value::Int(number) => number.to_string(),
        Value::Null => "null".into(),
        Value::Array(items) => format!("[{}]", all(items)),
        Value::Set(items) => format!("{{{}}}", all(items)),
        Value::Map(pairs) => {
            let pairs: Vec<_> = pairs
                .iter()
                .map(|(key, value)| format!("{}: {}", show(key), show(value)))
                .collect();
            format!("{{{}}}", pairs.join(", "))
        }
        Value::Error(text) => format!("-{text}"),
        other => String::from_utf8_lossy(other.as_bytes().expect("a string")).into_owned(),
    }
}

fn names<'a>(words: &'a [&'a [u8]]) -> Args<'a> {
    Args::from(words)
}

fn info(words: &[&[u8]], protocol: Protocol) -> String {
    show(&read(&docs::command_info_reply(names(words)), protocol))
}

#[test]
fn an_entry_has_ten_elements() {
    assert_eq!(
        info(&[b"GET"], Resp3),
        "[[get, 2, {readonly}, 1, 1, 1, {@read, @string, @fast}, {}, \
         {{flags: {RO, access}, begin_search: {type: index, spec: {index: 1}}, \
         find_keys: {type: range, spec: {lastkey: 0, keystep: 1, limit: 0}}}}, []]]"
    );
    assert_eq!(
        info(&[b"get"], Resp2),
        "[[get, 2, [readonly], 1, 1, 1, [@read, @string, @fast], [], \
         [[flags, [RO, access], begin_search, [type, index, spec, [index, 1]], \
         find_keys, [type, range, spec, [lastkey, 0, keystep, 1, limit, 0]]]], []]]"
    );
    assert_eq!(
        info(&[b"del"], Resp3),
        "[[del, -2, {write}, 1, -1, 1, {@keyspace, @write, @slow}, \
         {request_policy:multi_shard, response_policy:agg_sum}, \
         {{flags: {RM, delete}, begin_search: {type: index, spec: {index: 1}}, \
         find_keys: {type: range, spec: {lastkey: -1, keystep: 1, limit: 0}}}}, []]]"
    );
    assert_eq!(
        info(&[b"lastsave"], Resp3),
        "[[lastsave, 1, {}, 0, 0, 0, {@admin, @fast, @dangerous}, {}, {}, []]]"
    );
}

/// Clients would look for listed subcommands in argument 1, which is IDEM's key.
#[test]
fn idem_is_shown_as_a_plain_command() {
    let shown = info(&[b"IDEM"], Resp3);
    assert!(
        shown.starts_with("[[idem, -3, {write, denyoom}, 1, 1, 1, {@write}, {}, "),
        "{shown}"
    );
    assert!(shown.ends_with(", []]]"), "{shown}");
}

#[test]
fn info_of_subcommands_and_unknown_names() {
    assert_eq!(
        info(
            &[
                b"nothing",
                b"CLIENT|SetName",
                b"client|nothing",
                b"nothing|id",
                b"get|x",
                b"|"
            ],
            Resp3
        ),
        "[null, [client|setname, 3, {}, 0, 0, 0, {@slow, @connection}, \
         {request_policy:all_nodes, response_policy:all_succeeded}, {}, []], null, null, null, null]"
    );
    let client = info(&[b"client"], Resp3);
    assert!(
        client.starts_with("[[client, -2, {}, 0, 0, 0, {@slow}, {}, {}, [[client|getname, 2, "),
        "{client}"
    );
}

#[test]
fn all_commands() {
    for protocol in [Resp2, Resp3] {
        let whole = read(&docs::command_reply(), protocol);
        let entries = whole.as_items().expect("an array");
        assert_eq!(entries.len(), command::all().len());
        assert!(
            entries
                .iter()
                .all(|entry| entry.as_items().map(<[Value]>::len) == Some(10))
        );
        assert_eq!(whole, read(&docs::command_info_reply(names(NOTHING)), protocol));
        assert_eq!(
            read(&docs::command_count(), protocol).as_int(),
            i64::try_from(entries.len()).ok()
        );
    }
}

fn described(words: &[&[u8]]) -> String {
    show(&read(&docs::command_docs_reply(names(words)), Resp3))
}

#[test]
fn docs_describe_arguments() {
    assert_eq!(
        described(&[b"once", b"nothing"]),
        "{once: {summary: Returns 1 to the first caller, and 0 to all later callers until the key expires., \
         group: idempotency, arguments: [{name: key ttl-ms, type: string}]}}"
    );
    assert!(!described(&[b"quit"]).contains("arguments"));
}

#[test]
fn docs_list_subcommands_and_actions() {
    let value = read(&docs::command_docs_reply(names(&[b"IDEM", b"command"])), Resp3);
    let subs = |name: &[u8]| -> Vec<String> {
        match value.entry(name).and_then(|docs| docs.entry(b"subcommands")) {
            Some(Value::Map(pairs)) => pairs.iter().map(|(name, _)| show(name)).collect(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(
        subs(b"idem"),
        [
            "idem|abort",
            "idem|begin",
            "idem|complete",
            "idem|extend",
            "idem|help",
            "idem|inspect"
        ]
    );
    assert_eq!(subs(b"command").len(), 5);
    let begin = described(&[b"idem|begin"]);
    assert!(begin.starts_with("{idem|begin: {summary: "), "{begin}");
    assert!(begin.contains("ttl-ms [HOLD hold-ms]"), "{begin}");
    let everything = read(&docs::command_docs_reply(names(NOTHING)), Resp2);
    assert_eq!(
        everything.as_items().map(<[Value]>::len),
        Some(command::all().len() * 2)
    );
}

#[test]
fn getkeys() {
    let check = |call: &[&str], expected: &str| {
        let bytes: Vec<&[u8]> = call.iter().map(|word| word.as_bytes()).collect();
        assert_eq!(
            show(&read(&docs::command_getkeys(names(&bytes)), Resp2)),
            expected,
            "{call:?}"
        );
    };
    check(&["set", "k", "v"], "[k]");
    check(&["DEL", "a", "b"], "[a, b]");
    check(&["idem", "k", "begin", "f", "o", "1"], "[k]");
    check(&["idem", "k", "whatever"], "[k]");
    check(&["idem", "help"], "-ERR The command has no key arguments");
    check(&["config"], "-ERR The command has no key arguments");
    check(&["config", "nothing", "k"], "-ERR Invalid command specified");
    check(
        &["idem", "k", "abort"],
        "-ERR Invalid number of arguments specified for command",
    );
    check(&["config", "get", "k"], "-ERR The command has no key arguments");
    check(&["nothing", "k"], "-ERR Invalid command specified");
    check(&["ping", "k"], "-ERR The command has no key arguments");
    check(&["get"], "-ERR Invalid number of arguments specified for command");
    check(&[], "-ERR Invalid command specified");
}

#[test]
fn help_lists_every_subcommand() {
    let client = show(&read(&help_reply(command::spec(CommandId::Client)), Resp2));
    assert!(
        client.starts_with("[CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:, GETNAME"),
        "{client}"
    );
    assert!(
        client.contains("SETINFO <LIB-NAME libname | LIB-VER libver>, "),
        "{client}"
    );
}
