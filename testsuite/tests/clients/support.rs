//! Servers for the client compatibility tests.

use idem_testsuite::contract::RedisTarget;
use idem_testsuite::nodes::Node;
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::testdir::TestDir;

/// Starts an `idemd` in a new directory.
pub(crate) fn idemd(name: &str) -> Node {
    let mut node = Node::new(name, IdemdOptions::default());
    node.start();
    node
}

/// Starts a `redis-server` in a new directory.
pub(crate) fn redis(name: &str) -> (TestDir, RedisTarget) {
    let dir = TestDir::new(name, 1);
    let redis = RedisTarget::start(&dir.data());
    (dir, redis)
}
