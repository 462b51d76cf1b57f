//! The counters of `INFO commandstats`, one row per command and subcommand.

use idem_protocol::command::{self, Route};
use idem_protocol::resp::Args;

use crate::counters::ErrorCode;

/// The totals of one command or subcommand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandStat {
    /// Calls that ran, including failed ones. A queued command counts at EXEC.
    pub calls: u64,
    /// Calls that were refused before they ran, for example for their arity or with OOM.
    pub rejected_calls: u64,
    /// Calls that ran and replied with an error.
    pub failed_calls: u64,
    /// The execution time in nanoseconds. The host adds it, because the engine has no clock.
    pub nanos: u64,
}

/// All rows. They are allocated at the start, so clients cannot grow the set.
#[derive(Debug)]
pub struct CommandStats(
    /// Per command: its own row, then the rows of its subcommands.
    Vec<Vec<CommandStat>>,
);

impl Default for CommandStats {
    fn default() -> Self {
        let counts = command::all().iter().map(|spec| 1 + spec.subcommands.len());
        CommandStats(counts.map(|count| vec![CommandStat::default(); count]).collect())
    }
}

impl CommandStats {
    /// The row of a command.
    #[inline]
    pub fn row(&mut self, route: Route) -> &mut CommandStat {
        &mut self.0[route.spec.id as usize][route.position()]
    }

    /// The rows in use, with names such as `get` and `idem|begin`.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &CommandStat)> {
        command::all()
            .iter()
            .flat_map(|spec| {
                std::iter::once(spec.name).chain(spec.subcommands.iter().map(|sub| sub.full_name))
            })
            .zip(self.0.iter().flatten())
            .filter(|(_, row)| row.calls > 0 || row.rejected_calls > 0)
    }

    /// Counts a call by its reply.
    #[inline]
    pub(crate) fn count(&mut self, route: Route, error: Option<ErrorCode>) {
        let row = self.row(route);
        if error.is_some_and(ErrorCode::is_refusal) {
            row.rejected_calls += 1;
        } else {
            row.calls += 1;
            row.failed_calls += u64::from(error.is_some());
        }
    }

    /// Counts a rejected call. Unknown commands and subcommands have no row.
    pub(crate) fn count_rejected(&mut self, args: Args<'_>) {
        let Some(spec) = command::lookup(args.name()) else {
            return;
        };
        let word = spec.subcommand_word(args);
        let subcommand = word.and_then(|word| spec.subcommand(word));
        if word.is_none() || subcommand.is_some() {
            self.row(Route { spec, subcommand }).rejected_calls += 1;
        }
    }
}
