//! Generates `docs/guides/alerts.md` from the annotations of the alert rules.

use std::collections::BTreeSet;

use idem_testsuite::docs::check_section;

use super::files::ALERTS;

/// The value of the first `name:` in `rule`. It is the rest of that line, or the indented block after `|`.
fn field(rule: &str, name: &str) -> Option<String> {
    let key = format!("{name}: ");
    let mut lines = rule.lines().skip_while(|line| !line.trim().starts_with(&key));
    let (indent, value) = lines.next()?.split_once(&key)?;
    if value != "|" {
        return Some(value.to_owned());
    }
    let indent = format!("{indent}  ");
    let block = lines.map_while(|line| line.strip_prefix(&indent).or(line.is_empty().then_some("")));
    Some(Vec::from_iter(block).join("\n").trim_end().to_owned())
}

fn required(rule: &str, name: &str) -> String {
    field(rule, name).unwrap_or_else(|| panic!("this rule has no {name}: {rule}"))
}

fn label(rule: &str, name: &str) -> Option<String> {
    let labels = required(rule, "labels");
    let mut pairs = labels.trim_matches(['{', ' ', '}']).split(", ");
    pairs.find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
}

fn name(rule: &str) -> &str {
    rule.lines().next().expect("a rule begins with its name")
}

/// The cells that say how severe the rule is, and when it fires.
fn row(rule: &str) -> String {
    let severity = label(rule, "severity").expect("a rule has a severity");
    let delay = field(rule, "for").map_or("at once".to_owned(), |time| {
        let (number, unit) = time.split_at(time.len() - 1);
        format!("after {number} {}", unit.replace('m', "min"))
    });
    format!("| {severity} | {} | {delay} |", required(rule, "condition"))
}

/// The table of the rules that share a name. Their causes must differ, because Prometheus drops alerts with equal labels.
fn table(rules: &[&str]) -> String {
    let header = "| severity | condition | fires |";
    if let [rule] = rules {
        return format!("{header}\n|---|---|---|\n{}", row(rule));
    }
    let mut causes = BTreeSet::new();
    let rows = rules.iter().map(|rule| {
        let cause = label(rule, "cause").expect("rules with one name have a cause");
        assert!(causes.insert(cause.clone()), "{rule}");
        format!("| `{cause}` {}", row(rule))
    });
    let rows = Vec::from_iter(rows).join("\n");
    format!("| cause {header}\n|---|---|---|---|\n{rows}")
}

/// The first rule has the texts, and the others refer to them.
fn entry(rules: &[&str]) -> String {
    let (first, name) = (rules[0], name(rules[0]));
    let address = format!("docs/guides/alerts.md#{}", name.to_lowercase());
    assert_eq!(required(first, "docs"), address);
    for (index, rule) in rules.iter().enumerate() {
        required(rule, "summary");
        assert!(index == 0 || required(rule, "<<") == format!("*{name}"), "{rule}");
    }
    let action = required(first, "action");
    let has_command = action.contains("```sh") || action.contains("`idemctl ");
    assert!(has_command, "the action of {name} has no command");
    let mut parts = vec![
        format!("### {name}"),
        required(first, "description"),
        table(rules),
        format!("*What is at risk:* {}", required(first, "risk")),
        format!("*What to do first:* {action}"),
    ];
    parts.extend(field(first, "procedure"));
    let text = parts.join("\n\n");
    text.replace("](docs/guides/", "](").replace("](docs/", "](../")
}

#[test]
fn each_alert_has_a_complete_entry_on_the_page() {
    let mut names = BTreeSet::new();
    for group in ALERTS.split("- name: ").skip(1) {
        let rules = Vec::from_iter(group.split("- alert: ").skip(1));
        let entries = rules.chunk_by(|a, b| name(a) == name(b)).map(|rules| {
            assert!(names.insert(name(rules[0])), "the rules of one name are apart");
            entry(rules)
        });
        let text = Vec::from_iter(entries).join("\n\n");
        check_section("guides/alerts.md", name(group), &format!("\n{text}\n\n"));
    }
    assert!(names.contains("IdemDown"));
}
