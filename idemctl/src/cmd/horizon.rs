//! `idemctl horizon`: prints or changes the horizon of every shard.

use idem_cli::parse;
use idem_cli::text::now_ms;
use idem_client::redis::{self, Cmd, RedisResult};
use idem_protocol::horizon::{HorizonCause, NotLowered};
use idem_tool_client::deployment::{Deployment, Target};
use idem_tool_client::primary::{Primary, Session};
use idem_tool_client::survey::Info;
use serde::Serialize;

use crate::confirm::confirm;
use crate::exit::{Error, Exit, Result};
use crate::horizon::{HORIZON_AGE_MS_MAX, Horizon};
use crate::output::{IDEMCTL, Output, duration, note, table, time, to_json};
use crate::shards::Roster;
use crate::suggest::{Commands, Rights};

const HELP: &str = "\
The horizon is the time before which the log may be incomplete. The server sets it at its first start, and after a restore, a \
flush or a failover that can lose writes. If an operation has no record, and its caller says that it was created before the \
horizon, the server reports it as abandoned, because its record may be lost.

On a new deployment, --clear lets older operations run. That is safe only if none of them has run anywhere. \
After a loss, it would let the lost operations run again, so it also needs --force.

After an outage, --down-since lets the operations run that were created during it. Give the time since which no server has \
served, not even an empty one. Never give the end of a backup, because the lost operations ran after that.

A later horizon is always safe. An earlier one lets lost operations run again, so idemctl asks first.

Examples:
  idemctl horizon 10.0.0.1:6379
  idemctl horizon 10.0.0.1:6379 --set now
  idemctl horizon 10.0.0.1:6379 --down-since 2026-01-31T14:00:00Z
  idemctl horizon 10.0.0.1:6379 --clear --yes";

const FORCE_ADVICE: &str = "Without the horizon, each lost operation would run again, so nothing was changed. If no record is \
    missing, because a merge has brought all back or they have expired, add --force. See late-retries.md";

/// September 2001. An earlier time is a mistake, and would let every lost operation run again.
const TIME_MS_MIN: u64 = 1_000_000_000_000;

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// Lower the horizon of an outage to one minute after this time, since which no server has served. It never raises one.
    #[arg(long, value_name = "TIME", value_parser = past_time, conflicts_with_all = ["set", "clear"])]
    down_since: Option<u64>,
    /// Set the horizon to `now`, or to a past time in RFC 3339 with an offset or in Unix milliseconds.
    #[arg(long, value_name = "TIME", value_parser = change_to)]
    set: Option<Change>,
    /// Remove the horizon. This declares that the log has never lost a record.
    #[arg(long, conflicts_with = "set")]
    clear: bool,
    /// Clear the horizon although records may have been lost. Use it once a merge has brought them back, or they have expired.
    #[arg(long, requires = "clear")]
    force: bool,
    /// Lower or clear the horizon without a question.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    SetToNow,
    /// Unix milliseconds, by the clock of this machine.
    SetTo(u64),
    /// The start of an outage, by the same clock.
    DownSince(u64),
    Clear,
}

/// A shard, or a whole deployment without shards.
struct Shard {
    id: Option<String>,
    primary: Primary,
    reading: Reading,
}

/// The horizon of one primary.
struct Reading {
    address: String,
    horizon: Option<Horizon>,
    /// The times of the request and of the reply, by the clock of this machine.
    asked_at_ms: u64,
    read_at_ms: u64,
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<&'a str>,
    primary: &'a str,
    horizon_ms: Option<u64>,
    age_ms: Option<u64>,
    cause: Option<&'a str>,
}

fn change_to(text: &str) -> std::result::Result<Change, String> {
    if text == "now" {
        return Ok(Change::SetToNow);
    }
    past_time(text).map(Change::SetTo)
}

fn past_time(text: &str) -> std::result::Result<u64, String> {
    let now_ms = now_ms();
    if text == "now" {
        return Ok(now_ms);
    }
    let range = format!(
        "expected `now`, or a time from {} to {}",
        time(TIME_MS_MIN),
        time(now_ms)
    );
    match parse::time(text) {
        Ok(wanted) if wanted.get() < TIME_MS_MIN => Err(format!("the time is too early; {range}")),
        Ok(wanted) if wanted.get() <= now_ms => Ok(wanted.get()),
        Ok(_) => Err(format!("the time is in the future; {range}")),
        Err(reason) => Err(format!("{reason}; {range}")),
    }
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let deployment = Deployment::new(&args.target, IDEMCTL)?;
    let arguments = Commands::new(deployment.seeds(), deployment.flags()).arguments(Rights::Administer);
    let (mut shards, completeness) = find_shards(deployment.clone()).await?;
    let change = args.set.or(args.down_since.map(Change::DownSince));
    let Some(change) = change.or(args.clear.then_some(Change::Clear)) else {
        print(&shards, out)?;
        let horizon = Horizon::to_explain(shards.iter().filter_map(|shard| shard.reading.horizon.clone()));
        if let Some(horizon) = horizon.filter(|horizon| !out.is_json && horizon.age_ms < HORIZON_AGE_MS_MAX) {
            out.lines([format!("\n{}", horizon.remark(&arguments))])?;
        }
        completeness.map_err(|error| error.and("The list is incomplete"))?;
        return Ok(Exit::Fine);
    };
    completeness.map_err(|error| error.and("Nothing was changed"))?;
    if let Change::DownSince(time_ms) = change {
        preview_outage(&shards, time_ms).map_err(|error| error.and("Nothing was changed"))?;
    }
    if args.clear && !args.force {
        require_new_deployment(&shards, deployment)
            .await
            .map_err(|error| error.and(FORCE_ADVICE))?;
    }
    if !args.yes {
        confirm_lowering(&shards, change)?;
    }
    for (index, shard) in shards.iter_mut().enumerate() {
        shard.apply(change).await.map_err(|error| match index {
            0 => error,
            _ => error.and("Other shards have the new horizon, so repeat the command"),
        })?;
    }
    print(&shards, out)?;
    Ok(Exit::Fine)
}

/// The shards that answer, and an error if a shard with slots does not.
async fn find_shards(deployment: Deployment) -> Result<(Vec<Shard>, Result<()>)> {
    let mut primary = Primary::find(deployment).await?;
    if !primary.is_shard().await? {
        return Ok((vec![Shard::read(None, primary).await?], Ok(())));
    }
    let deployment = primary.deployment;
    let mut roster = Roster::find(&deployment).await?;
    // A shard without slots gets its horizon with its first slots.
    let completeness = roster
        .wait_for_answers(&deployment, &roster.without_slots())
        .await;
    let mut shards = Vec::new();
    for state in roster.rows().into_iter().filter_map(|(_, state, _)| state) {
        let primary = Primary::at(deployment.of_shard(state.addresses()), Some(state.dialed.clone()));
        shards.push(Shard::read(Some(state.shard.to_string()), primary).await?);
    }
    Ok((shards, completeness))
}

/// Fails if a horizon may mark a loss, and not only the start of a new deployment.
async fn require_new_deployment(shards: &[Shard], mut deployment: Deployment) -> Result<()> {
    let mut horizons = shards
        .iter()
        .filter_map(|shard| Some((&shard.reading.address, shard.reading.horizon.as_ref()?)))
        .peekable();
    if horizons.peek().is_none() {
        return Ok(());
    }
    if let Some((address, loss)) = horizons.find_map(|(address, horizon)| Some((address, horizon.loss()?))) {
        return Err(Error::new(format!(
            "{address} {loss}, so it may be missing records"
        )));
    }
    // A primary that has lost its volume looks new too, and only the other server of its pair shows the loss. A cluster needs no
    // such check, because it forms only if at most one of its nodes has data.
    let survey = deployment.reach().await?;
    let has_no_other_log = |info: &Info| info.is_serving() || info.is_linked() || info.awaits_first_copy();
    let doubtful = survey
        .nodes
        .iter()
        .find(|node| !node.info.as_ref().is_ok_and(has_no_other_log));
    match doubtful.filter(|_| survey.cluster.is_none() && survey.shard_node().is_none()) {
        Some(node) => Err(Error::new(format!(
            "{} does not follow the primary, and may have the records of an earlier log; `idemctl status` says more",
            node.address
        ))),
        None => Ok(()),
    }
}

/// Shows what an outage since `time_ms` means for each shard, and fails if one refuses it.
///
/// Each server checks again, because it may set a new horizon meanwhile. This check keeps a wrong time from all shards.
fn preview_outage(shards: &[Shard], time_ms: u64) -> Result<()> {
    let horizons = shards
        .iter()
        .filter_map(|shard| Some((&shard.reading, shard.reading.horizon.as_ref()?)));
    let has_outage = horizons.clone().any(|(_, horizon)| horizon.survived_ms.is_some());
    let since = time(time_ms);
    let mut lowers_any = false;
    for (reading, horizon) in horizons {
        let address = &reading.address;
        let cause = &horizon.cause;
        match horizon.is_lowered_by(reading.asked_at_ms.saturating_sub(time_ms)) {
            Ok(true) => {
                lowers_any = true;
                note(match horizon.survived_ms.filter(|ms| *ms > 0) {
                    Some(ms) => format!(
                        "{address} has records until {}; you say that it was down since {since}",
                        time(ms)
                    ),
                    None => format!(
                        "{address} has no record from before its horizon; you say that it was down since {since}"
                    ),
                });
            }
            Ok(false) if has_outage => note(format!(
                "{address} keeps its horizon, which is at most a minute after {since}"
            )),
            Err(NotLowered::StillServed(survived)) => {
                return Err(Error::new(format!(
                    "--down-since: {address} still served at {}, and the lost operations ran after that. Give \
                     the time since which no server has served, not the end of a backup",
                    time(survived.get())
                )));
            }
            Ok(false) | Err(NotLowered::NoOutage) => {
                return Err(Error::new(format!(
                    "--down-since: the horizon of {address} ({cause}) does not mark an outage with a known last record. \
                     Operations may have run until {}, so only --set can lower it",
                    time(horizon.horizon_ms)
                )));
            }
        }
    }
    if lowers_any {
        note(
            "the end of a backup is not the start of the outage: the lost operations ran after that end, and would run again",
        );
    }
    Ok(())
}

fn confirm_lowering(shards: &[Shard], change: Change) -> Result<()> {
    let readings = shards.iter().map(|shard| &shard.reading);
    let lowered = Vec::from_iter(readings.filter_map(|old| Some((&old.address, change.lowers(old)?))));
    if lowered.is_empty() {
        return Ok(());
    }
    for (address, horizon) in lowered {
        note(format!(
            "{address} may have lost records before {} ({}); their operations could then run again",
            time(horizon.horizon_ms),
            horizon.cause
        ));
    }
    if matches!(change, Change::DownSince(_)) {
        note("no server may have served since that time, not even one that started on an empty directory");
    }
    confirm(&match change {
        Change::SetTo(time_ms) => format!("lower the horizon to {}", time(time_ms)),
        Change::DownSince(time_ms) => format!("lower the horizon to one minute after {}", time(time_ms)),
        _ => "clear the horizon".to_owned(),
    })
}

impl Change {
    /// The horizon of `reading`, if this change removes it or makes it earlier.
    fn lowers(self, reading: &Reading) -> Option<&Horizon> {
        reading.horizon.as_ref().filter(|horizon| match self {
            Change::SetToNow => false,
            Change::SetTo(time_ms) => reading.read_at_ms.saturating_sub(time_ms) > horizon.age_ms,
            Change::DownSince(time_ms) => {
                horizon.is_lowered_by(reading.asked_at_ms.saturating_sub(time_ms)) == Ok(true)
            }
            Change::Clear => true,
        })
    }

    /// Call this for each attempt, because the age grows. A delay on the way makes the horizon later, which is safe.
    fn command(self) -> Cmd {
        let mut command = redis::cmd("HORIZON");
        match self {
            Change::SetToNow => command.arg(("SET", 0)),
            Change::SetTo(time_ms) => command.arg(("SET", now_ms().saturating_sub(time_ms))),
            Change::DownSince(time_ms) => command.arg(("DOWNSINCE", now_ms().saturating_sub(time_ms))),
            Change::Clear => command.arg("CLEAR"),
        };
        command
    }
}

impl Reading {
    async fn take(session: &mut Session) -> RedisResult<Reading> {
        let asked_at_ms = now_ms();
        let text: String = session.query(0, &redis::cmd("INFO")).await?;
        let info = Info::parse(&text);
        let horizon = Horizon::of(&info);
        if horizon.is_none() && info.idem_horizon_cause != Some(None) {
            let unknown = "the server does not report its horizon; use the idemctl of its version";
            return Err((redis::ErrorKind::Client, unknown).into());
        }
        Ok(Reading {
            address: session.source.address.clone(),
            horizon,
            asked_at_ms,
            read_at_ms: now_ms(),
        })
    }
}

impl Shard {
    async fn read(id: Option<String>, mut primary: Primary) -> Result<Shard> {
        let reading = primary.retry(Reading::take).await?;
        Ok(Shard { id, primary, reading })
    }

    /// Fails if the server has set a later horizon since `self.reading`. The operator has not agreed to lower that one.
    async fn apply(&mut self, change: Change) -> Result<()> {
        let known_ms = self.reading.horizon.as_ref().map(|horizon| horizon.horizon_ms);
        // After a lost reply, the horizon can be the one that this command has set.
        let is_new = |horizon: &&Horizon| {
            Some(horizon.horizon_ms) > known_ms && horizon.cause != HorizonCause::Operator.word()
        };
        let change_once = async |session: &mut Session| {
            let before = Reading::take(session).await?;
            if let Some(horizon) = change.lowers(&before).filter(is_new) {
                return Ok(Err(Error::unresolved(format!(
                    "{} has set a new horizon meanwhile ({}), and keeps it",
                    before.address, horizon.cause
                ))));
            }
            session.query::<()>(0, &change.command()).await?;
            Reading::take(session).await.map(Ok)
        };
        self.reading = self.primary.retry(change_once).await??;
        Ok(())
    }
}

fn print(shards: &[Shard], out: Output) -> Result<()> {
    let lines = shards.iter().map(|shard| {
        let horizon = shard.reading.horizon.as_ref();
        Line {
            shard: shard.id.as_deref(),
            primary: &shard.reading.address,
            horizon_ms: horizon.map(|horizon| horizon.horizon_ms),
            age_ms: horizon.map(|horizon| horizon.age_ms),
            cause: horizon.map(|horizon| &*horizon.cause),
        }
    });
    if out.is_json {
        return out.lines(lines.map(|line| to_json(&line)));
    }
    let rows = lines.map(|line| {
        [
            line.primary.to_owned(),
            line.horizon_ms.map_or("none".to_owned(), time),
            line.age_ms.map_or("-".to_owned(), duration),
            line.cause.unwrap_or("-").to_owned(),
        ]
    });
    out.lines(table(["PRIMARY", "HORIZON", "AGE", "CAUSE"], rows))
}
