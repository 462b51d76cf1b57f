//! One run: faults under load for each retention, then the last checks, and the report.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use idem_harness::model::{self, Clocks};
use idem_harness::process::IdemdOptions;

use crate::deployment::Deployment;
use crate::faults::{Faults, Kind};
use crate::growth::{Levels, level};
use crate::load::{Load, Outcomes};
use crate::report::{Count, Report, Trend, amount};
use crate::resources::{Usage, Watcher};

const SAMPLES_PER_RETENTION: u32 = 100;
/// The cluster is left alone for this part of a retention after each fault.
const CALM_ONE_IN: u32 = 12;
/// Each kind of event must happen once in this many retentions, on average.
const RETENTIONS_PER_EVENT: u32 = 6;
/// A short run continues for at most this many faults, until it has seen all kinds.
const EXTRA_FAULTS_MAX: usize = 20;

/// The parameters of a run.
#[derive(Debug)]
pub struct Plan {
    /// The program of the nodes. The run adds its sizes.
    pub idemd: IdemdOptions,
    /// The longest life of a result. The model cannot see a result that ends less than a second early.
    pub retention: Duration,
    /// The length of the run.
    pub retentions: u32,
    /// Selects the faults and the commands.
    pub seed: u64,
}

/// Runs `plan` in the empty directory `dir`, and prints a line for each retention.
///
/// # Errors
/// If a process exits by itself, the cluster does not recover from a fault, the backup stays behind, or the nodes and the backup differ at the end.
pub fn run(plan: &Plan, dir: &Path) -> Result<Report, String> {
    let mut deployment = Deployment::start(&plan.idemd, plan.retention, dir);
    // The harness panics when it cannot continue. Nodes that are dropped in a panic would print an hour of logs.
    catch_unwind(AssertUnwindSafe(|| exercise(plan, &mut deployment)))
        .map_err(|_| "the run could not continue; the panic above gives the reason".to_owned())
}

fn exercise(plan: &Plan, deployment: &mut Deployment) -> Report {
    let epoch = |deployment: &Deployment| size(deployment.primary().number("cluster_epoch"));
    let first_epoch = epoch(deployment);
    let watchers = watch(deployment, plan.retention / SAMPLES_PER_RETENTION);
    let mut load = Load::start(&deployment.cluster, plan.retention, plan.seed);
    let faults = inject_faults(plan, deployment, &mut load, &watchers);
    let [survivor, backup] = watchers.map(|watcher| watcher.usage());

    let mut client = deployment.cluster[deployment.cluster.freeze_roles()].client();
    let mut ledger = load.stop();
    let outcomes = Outcomes::of(&ledger.calls, plan.retention);
    let result_reads = size(deployment.survivor().number("result_reads"));
    ledger.read_back(0, |words| client.call(words).expect("the primary replies"));

    let required = |events, seen| Count::new(events, seen, events_required(plan));
    let mut counts = vec![
        Count::new("retentions", plan.retentions as usize, 0),
        required("answered calls", outcomes.answers),
        required("grants", outcomes.grants),
        required(
            "grants of a key whose result had expired",
            outcomes.grants_after_expiry,
        ),
        required(
            "replays of a result after half of its retention",
            outcomes.late_replays,
        ),
    ];
    counts.extend(Kind::ALL.map(|kind| required(kind.plural(), faults.count(kind))));
    counts.extend([
        required("changes of the primary", epoch(deployment) - first_epoch),
        required("terms of the survivor as the primary", faults.survivor_terms),
        required("reads of results on the survivor's disk", result_reads),
        required("snapshots of the survivor", survivor.files_seen("snap")),
        required("result files of the survivor", survivor.files_seen("res")),
        required("segments of the survivor", survivor.files_seen("wal")),
        required("new copies of the backup", deployment.backup.renewals()),
    ]);

    deployment.kill_and_compare();
    Report {
        violations: model::violations(&ledger.calls, Clocks::Lagging),
        backup_damage: deployment.backup.damage.take(),
        survivor_reloads: deployment.survivor_reloads(),
        counts,
        trends: Vec::from_iter(trends(&survivor).chain(trends(&backup))),
    }
}

fn size(number: u64) -> usize {
    usize::try_from(number).expect("a count is small")
}

fn watch(deployment: &Deployment, interval: Duration) -> [Watcher; 2] {
    let (node, backup) = (deployment.survivor(), &deployment.backup);
    [
        Watcher::start("survivor", node.server().pid(), node.data.clone(), interval),
        Watcher::start("backup", backup.process.pid(), backup.folder.clone(), interval),
    ]
}

fn inject_faults(plan: &Plan, deployment: &mut Deployment, load: &mut Load, watchers: &[Watcher]) -> Faults {
    let start = Instant::now();
    let mut faults = Faults::new(plan.seed);
    let mut round = |faults: &mut Faults, deployment: &mut Deployment| {
        faults.run_one(deployment);
        load.resolve(deployment.primary());
        sleep(plan.retention / CALM_ONE_IN);
    };
    for number in 1..=plan.retentions {
        while start.elapsed() < plan.retention * number {
            round(&mut faults, deployment);
        }
        deployment.verify_backup();
        let levels = Vec::from_iter(watchers.iter().map(|watcher| recent_levels(&watcher.usage())));
        println!("retention {number} of {}; {}", plan.retentions, levels.join("; "));
    }
    for _ in 0..EXTRA_FAULTS_MAX {
        let counts = Kind::ALL.map(|kind| faults.count(kind));
        if counts
            .into_iter()
            .chain([faults.survivor_terms])
            .all(|count| count >= events_required(plan))
        {
            break;
        }
        round(&mut faults, deployment);
    }
    faults
}

fn events_required(plan: &Plan) -> usize {
    plan.retentions.div_ceil(RETENTIONS_PER_EVENT) as usize
}

/// The levels of the last retention.
fn recent_levels(usage: &Usage) -> String {
    let levels = usage.samples.iter().map(|(resource, samples)| {
        let recent = &samples[samples.len().saturating_sub(SAMPLES_PER_RETENTION as usize)..];
        format!("{} {}", resource.name(), amount(*resource, level(recent)))
    });
    format!("{}: {}", usage.process, Vec::from_iter(levels).join(", "))
}

fn trends(usage: &Usage) -> impl Iterator<Item = Trend> {
    usage.samples.iter().map(|(resource, samples)| Trend {
        process: usage.process,
        resource: *resource,
        levels: Levels::of(samples),
    })
}
