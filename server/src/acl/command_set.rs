//! The commands that a user may run.

use std::fmt;

use idem_protocol::command::{self, Categories, Route};

const UNKNOWN: &str = "Unknown command or category name in ACL";

/// Every command and subcommand.
pub(crate) fn routes() -> impl Iterator<Item = Route> {
    command::all().iter().flat_map(|spec| {
        std::iter::once(None)
            .chain(spec.subcommands.iter().map(Some))
            .map(move |subcommand| Route { spec, subcommand })
    })
}

/// A set of commands and subcommands. It prints as the rules that build it.
#[derive(Clone, Debug)]
pub(super) struct CommandSet {
    /// One word per command, with one [`bit`] per route.
    allowed: Vec<u64>,
    /// The rules follow `+@all` instead of `-@all`.
    starts_full: bool,
    /// Whether each rule allows, and its target. A target occurs once, which bounds the list.
    rules: Vec<(bool, String)>,
}

impl CommandSet {
    /// `+@all` or `-@all`.
    pub(super) fn new(is_full: bool) -> CommandSet {
        CommandSet {
            allowed: vec![if is_full { u64::MAX } else { 0 }; command::all().len()],
            starts_full: is_full,
            rules: Vec::new(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.starts_full && self.rules.is_empty()
    }

    pub(super) fn contains(&self, route: Route) -> bool {
        self.allowed[route.spec.id as usize] & bit(route) != 0
    }

    /// Applies `+target` or `-target`. The target is `@category`, `command` or `command|subcommand`.
    pub(super) fn apply(&mut self, allows: bool, target: &[u8]) -> Result<(), &'static str> {
        let target = String::from_utf8_lossy(target).to_ascii_lowercase();
        if target == "@all" {
            *self = CommandSet::new(allows);
            return Ok(());
        }
        for route in select(&target)? {
            let word = &mut self.allowed[route.spec.id as usize];
            *word = if allows {
                *word | bit(route)
            } else {
                *word & !bit(route)
            };
        }
        self.rules
            .retain(|(_, old)| *old != target && old.split('|').next() != Some(&target));
        self.rules.push((allows, target));
        Ok(())
    }
}

impl fmt::Display for CommandSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = |allows| if allows { '+' } else { '-' };
        write!(out, "{}@all", sign(self.starts_full))?;
        self.rules
            .iter()
            .try_for_each(|(allows, target)| write!(out, " {}{target}", sign(*allows)))
    }
}

fn select(target: &str) -> Result<Vec<Route>, &'static str> {
    if target.starts_with('@') {
        let category = Categories::by_name(target.as_bytes()).ok_or(UNKNOWN)?;
        return Ok(routes()
            .filter(|route| route.categories().contains(category))
            .collect());
    }
    if let Some((name, _)) = target.split_once('|')
        && command::lookup(name.as_bytes()).is_some_and(|spec| !spec.is_container())
    {
        return Err("Rules for the first argument of a command are not supported");
    }
    let named: Vec<_> = routes()
        .filter(|route| route.spec.name == target || route.full_name() == target)
        .collect();
    if named.is_empty() { Err(UNKNOWN) } else { Ok(named) }
}

fn bit(route: Route) -> u64 {
    1 << route.position()
}

#[cfg(test)]
mod tests {
    use super::{CommandSet, routes};

    #[test]
    fn a_rule_affects_only_its_target() {
        for target in routes().map(|route| route.full_name()) {
            let mut set = CommandSet::new(false);
            set.apply(true, target.as_bytes()).unwrap();
            for route in routes() {
                let is_named = route.full_name() == target || route.spec.name == target;
                assert_eq!(set.contains(route), is_named, "+{target}: {}", route.full_name());
            }
        }
    }

    proptest::proptest! {
        /// ACL SAVE writes the printed rules, so a difference would change permissions at the next start.
        #[test]
        fn the_printed_rules_build_the_same_set(
            rules in r"([+-](@all|@read|@write|@admin|idem|idem\|abort|idem\|inspect|get|client|client\|kill) ){0,12}"
        ) {
            let build = |rules: &str| {
                let mut set = CommandSet::new(false);
                for rule in rules.split_whitespace() {
                    set.apply(rule.starts_with('+'), &rule.as_bytes()[1..]).unwrap();
                }
                set
            };
            let set = build(&rules);
            assert_eq!(build(&set.to_string()).allowed, set.allowed);
        }
    }
}
