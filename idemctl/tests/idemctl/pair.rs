//! `idemctl failover` outside a cluster.
//!
//! A primary has two replicas, the documented users, and writers on all three servers. Each server is known by the address of a
//! proxy, at which a test stops a switch. The ledger finds any lost write, and any key that two primaries have granted.

use std::process::Command;

use idem_harness::nodes::{Node, asynchronous, options};
use idem_harness::process::program::Output;
use idem_harness::process::{Daemon, IdemdOptions};
use idem_harness::site::Site;
use idem_harness::wait::TIMEOUT;
use idem_harness::writers::Writers;
use idem_harness::{files, walctl};

use crate::support::{check, idemctl, run, shell};
use crate::trap::{Fate, Matcher, Moment, Proxy};

/// The primary and its successor are the servers 0 and 1, in either order.
const THIRD: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Pause,
    Demotion,
    Unpause,
    Promotion,
}

impl Step {
    const ALL: [Step; 4] = [Step::Pause, Step::Demotion, Step::Unpause, Step::Promotion];

    fn matcher(self) -> Matcher {
        match self {
            Step::Pause => |command| command.starts_with("CLIENT PAUSE"),
            Step::Demotion => |command| command.starts_with("REPLICAOF 127"),
            Step::Unpause => |command| command == "CLIENT UNPAUSE",
            Step::Promotion => {
                |command| command.starts_with("REPLICAOF NO ONE") && !command.ends_with("none")
            }
        }
    }
}

struct Servers {
    writers: Writers,
    nodes: [Node; 3],
    proxies: [Proxy; 3],
    old: usize,
    new: usize,
    horizon: [String; 2],
    site: Site,
}

fn horizon(node: &Node) -> [String; 2] {
    ["idem_horizon_ms", "idem_horizon_cause"].map(|field| node.info(field))
}

impl Servers {
    fn start() -> Servers {
        Servers::with(options().busy())
    }

    fn with(options: IdemdOptions) -> Servers {
        let site = Site::create();
        let options = site.with_users_only(options);
        let primary = Node::primary(options.clone());
        let proxy = Proxy::to(primary.address);
        let [mut second, third] = [(); 2].map(|()| Node::replica(proxy.address, options.clone()));
        // A test can restart this server at any moment after its promotion. Its directory stores its primary.
        second.remove_replicaof();
        let proxies = [proxy, Proxy::to(second.address), Proxy::to(third.address)];
        let nodes = [primary, second, third];
        Servers {
            writers: Writers::on(&nodes, Writers::KEYS),
            horizon: horizon(&nodes[0]),
            nodes,
            proxies,
            old: 0,
            new: 1,
            site,
        }
    }

    /// The guide's command.
    fn command(&self, to: usize) -> Command {
        let guide = include_str!("../../../docs/guides/replication.md");
        let mut lines = guide.lines().filter_map(|line| line.strip_prefix("$ "));
        let line = lines.find(|line| line.starts_with("idemctl failover")).unwrap();
        let line = line
            .replace("127.0.0.1:7380", "$A")
            .replace("127.0.0.1:7379", "$B");
        let mut command = shell(self.site.dir.path());
        command
            .arg(format!("exec {line} --user operator"))
            .env("REDISCLI_AUTH", "CHANGE-operator")
            .env("A", self.proxies[self.old].address.to_string())
            .env("B", self.proxies[to].address.to_string());
        command
    }

    fn switch_to(&self, to: usize) -> Output {
        run(&mut self.command(to))
    }

    /// Starts a switch, and returns when it has reached the step.
    fn stop_at(&self, step: Step, moment: Moment) -> (Daemon, std::sync::mpsc::Sender<Fate>) {
        eprintln!("{moment:?} {step:?}");
        let server = if step == Step::Promotion {
            self.new
        } else {
            self.old
        };
        let trap = self.proxies[server].trap(step.matcher(), moment);
        let tool = Daemon::start(&mut self.command(self.new));
        (tool, trap.wait())
    }

    fn primaries(&self) -> Vec<usize> {
        Vec::from_iter((0..3).filter(|index| self.nodes[*index].info("role") == "master"))
    }

    /// A second run must reach the goal. The next switch then goes the other way.
    #[track_caller]
    fn finish_switch(&mut self) {
        assert!(self.primaries().len() <= 1);
        check(&self.switch_to(self.new), 0, "is the primary of epoch");
        assert_eq!(self.primaries(), [self.new]);
        assert_eq!(horizon(&self.nodes[self.new]), self.horizon);
        assert_eq!(self.nodes[self.old].info("paused_actions"), "none");
        self.nodes[THIRD].follow(self.proxies[self.new].address);
        self.writers.advance();
        std::mem::swap(&mut self.old, &mut self.new);
    }

    #[track_caller]
    fn check_writes(self) {
        let primary = &self.nodes[self.old];
        self.writers.stop().check(&mut primary.client());
        for index in [self.new, THIRD] {
            self.nodes[index].catch_up(primary);
        }
        for node in &self.nodes {
            node.stop();
            assert!(node.diverged().is_empty());
            assert_eq!(walctl::run("verify", &node.data, &["--deep"]).code, 0);
        }
    }
}

fn every_point() -> impl Iterator<Item = (Step, Moment)> {
    Step::ALL
        .into_iter()
        .flat_map(|step| [(step, Moment::Before), (step, Moment::After)])
}

#[test]
fn a_second_run_finishes_after_idemctl_is_killed_at_any_step() {
    let mut servers = Servers::start();
    for (step, moment) in every_point() {
        let (tool, fate) = servers.stop_at(step, moment);
        drop(tool);
        fate.send(Fate::Cut).unwrap();
        servers.finish_switch();
    }
    servers.check_writes();
}

/// The new primary needs both other servers, and the old one must not wait for them in vain.
#[test]
fn a_switch_with_sync_replicas_finishes_after_idemctl_is_killed_at_any_step() {
    let mut servers = Servers::with(options().option("sync-replicas", "2"));
    for (step, moment) in every_point() {
        let (tool, fate) = servers.stop_at(step, moment);
        drop(tool);
        fate.send(Fate::Cut).unwrap();
        servers.finish_switch();
    }
    servers.check_writes();
}

#[test]
fn a_synchronous_pair_serves_as_soon_as_the_switch_returns() {
    let options = options().option("sync-replicas", "1");
    let first = Node::primary(options.clone());
    let second = Node::replica(first.address, options);
    first.wait_for("sync_replicas_missing", "0");
    for (round, (old, new)) in [(&first, &second), (&second, &first)].into_iter().enumerate() {
        assert_eq!(old.ask(&format!("IDEM k{round} BEGIN f a 600000")), "[acquired]");
        let switch = format!("failover ADDR --to {}", new.address);
        check(&idemctl(old, &switch), 0, "is the primary of epoch");
        assert_eq!(new.ask(&format!("IDEM k{round} COMPLETE f a receipt")), ":1");
    }
}

#[test]
fn a_second_run_finishes_after_any_command_fails() {
    let mut servers = Servers::start();
    for (step, moment) in every_point() {
        let (tool, fate) = servers.stop_at(step, moment);
        fate.send(Fate::Refused).unwrap();
        assert_eq!(tool.wait_exit(TIMEOUT).unwrap().code(), Some(2));
        assert!(
            tool.stderr().contains("run the same command again"),
            "{}",
            tool.stderr()
        );
        servers.finish_switch();
    }
    servers.check_writes();
}

fn kill_at_every_point(victim: fn(&Servers) -> usize) {
    let mut servers = Servers::start();
    for (step, moment) in every_point() {
        let (tool, fate) = servers.stop_at(step, moment);
        let victim = victim(&servers);
        servers.nodes[victim].kill_and_start();
        fate.send(Fate::Delivered).unwrap();
        tool.wait_exit(TIMEOUT).unwrap();
        servers.finish_switch();
    }
    servers.check_writes();
}

#[test]
fn a_second_run_finishes_after_the_primary_is_killed_at_any_step() {
    kill_at_every_point(|servers| servers.old);
}

#[test]
fn a_second_run_finishes_after_the_replica_is_killed_at_any_step() {
    kill_at_every_point(|servers| servers.new);
}

#[test]
fn a_pause_that_ends_early_loses_no_write() {
    let mut servers = Servers::with(asynchronous());
    let (tool, fate) = servers.stop_at(Step::Demotion, Moment::Before);
    // The replica cannot get the writes that follow the position in the stopped command.
    servers.nodes[servers.new].pause();
    assert_eq!(servers.nodes[servers.old].ask("CLIENT UNPAUSE"), "OK");
    servers.writers.advance();
    let trap = servers.proxies[servers.new].trap(|command| command == "INFO", Moment::Before);
    fate.send(Fate::Delivered).unwrap();
    let next_poll = trap.wait();
    assert_eq!(servers.nodes[servers.old].info("role"), "master");
    servers.nodes[servers.new].resume();
    next_poll.send(Fate::Delivered).unwrap();
    tool.wait_exit(TIMEOUT).unwrap();
    servers.finish_switch();
    servers.check_writes();
}

#[test]
fn an_unfinished_switch_admits_no_other_successor() {
    let mut servers = Servers::start();
    let (tool, fate) = servers.stop_at(Step::Promotion, Moment::Before);
    let old = &servers.nodes[servers.old];
    let third = &servers.nodes[THIRD];
    check(&servers.switch_to(THIRD), 2, "to finish a switch to that server");
    check(&servers.switch_to(servers.old), 2, "was not the last primary");
    let position = old.info("wal_position");
    let late_demotion = format!("REPLICAOF 127.0.0.1 {} AT {position}", third.address.port());
    assert!(old.ask(&late_demotion).contains("not a primary"));
    assert!(
        old.ask(&format!("REPLICAOF NO ONE AT {position}"))
            .contains("was the last primary")
    );
    let status = format!("idemctl status {} --user operator", old.address);
    let status = run(shell(old.dir.path())
        .env("REDISCLI_AUTH", "CHANGE-operator")
        .arg(status));
    check(&status, 2, "A planned switch was interrupted");
    assert!(servers.primaries().is_empty());

    // The stopped promotion arrives after a switch to its server, and one back.
    servers.finish_switch();
    servers.finish_switch();
    fate.send(Fate::Delivered).unwrap();
    assert_eq!(tool.wait_exit(TIMEOUT).unwrap().code(), Some(2));
    assert_eq!(servers.primaries(), [servers.old]);
    servers.check_writes();
}

#[test]
fn a_switch_works_without_a_horizon_and_while_keys_expire() {
    let mut servers = Servers::start();
    let primary = &servers.nodes[0];
    let expiring = Vec::from_iter((1..1000).map(|n| format!("SET {n} v PX {}", 20 * n)));
    primary.ask(&format!("HORIZON CLEAR; {}", expiring.join("; ")));
    servers.horizon = horizon(primary);
    servers.finish_switch();
    servers.finish_switch();
    servers.check_writes();
}

#[test]
fn a_switch_that_cannot_succeed_changes_no_role() {
    let primary = Node::primary(options());
    let replica = Node::replica(primary.address, options());
    let switch = |to: &Node| idemctl(&primary, &format!("failover ADDR --to {}", to.address));
    replica.catch_up(&primary);
    check(&idemctl(&primary, "failover ADDR --force"), 1, "needs a cluster");
    check(&switch(&Node::new("stopped", options())), 1, "needs both servers");
    check(&switch(&Node::primary(options())), 1, "deployment");
    replica.ask("ACL SETUSER default -replicaof");
    check(&switch(&replica), 1, "NOPERM");
    replica.ask("ACL SETUSER default +replicaof");

    replica.promote();
    check(
        &switch(&replica),
        2,
        "is a primary, and --to does not name its replica",
    );
    assert_eq!(
        [primary.info("role"), primary.info("paused_actions")],
        ["master", "none"]
    );
}

#[test]
fn a_replica_is_not_promoted_after_a_demotion_by_hand_that_has_cut_off_a_write() {
    let primary = Node::primary(asynchronous());
    let mut replica = Node::replica(primary.address, asynchronous());
    replica.catch_up(&primary);
    replica.stop();
    assert_eq!(primary.ask("SET k v"), "OK");
    primary.follow(replica.address);
    replica.start();
    let switch = format!("failover ADDR --to {}", replica.address);
    check(&idemctl(&primary, &switch), 2, "has another log");
    assert_eq!(replica.info("role"), "slave");
}

#[test]
fn a_replica_with_the_node_id_of_its_primary_is_refused_before_the_demotion() {
    let mut primary = Node::primary(asynchronous());
    let mut twin = Node::new("copy", asynchronous());
    // A copy with the role of a primary would begin an epoch, and its full resync would give it a new id.
    primary.follow(twin.address);
    primary.stop();
    files::copy(&primary.data, &twin.data);
    primary.start();
    primary.promote();
    twin.start();
    twin.follow(primary.address);
    twin.catch_up(&primary);
    twin.kill_and_start();
    let switch = format!("failover ADDR --to {}", twin.address);
    check(&idemctl(&primary, &switch), 2, "is a copy");
    assert_eq!(primary.info("role"), "master");
}

#[test]
fn a_replica_with_too_few_databases_is_refused_before_the_demotion() {
    let primary = Node::primary(options());
    let replica = Node::replica(primary.address, options().option("databases", "1"));
    primary.ask("SELECT 3; IDEM k BEGIN f o 600000");
    replica.catch_up(&primary);
    let switch = format!("failover ADDR --to {}", replica.address);
    check(&idemctl(&primary, &switch), 2, "cannot serve the database 3");
    assert_eq!(primary.info("role"), "master");
}
