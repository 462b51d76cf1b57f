//! The files of a deployment with a private CA and the users of `docs/guides/security.md`.

use std::path::PathBuf;

use crate::certificates::{Authority, Identity};
use crate::nodes::options;
use crate::process::IdemdOptions;
use crate::testdir::TestDir;

/// A documented user `NAME` has the password `CHANGE-NAME`. The harness logs in as an additional user with all rights.
pub struct Site {
    /// The CA that all nodes trust.
    pub authority: Authority,
    /// A valid certificate for nodes and clients.
    pub identity: Identity,
    /// The directory of the files.
    pub dir: TestDir,
    /// The value of `cluster-secret-file`.
    pub secret_file: PathBuf,
    users_file: PathBuf,
}

impl Site {
    /// Writes the files.
    pub fn create() -> Site {
        let dir = TestDir::in_memory("site", 1, 1 << 30);
        let manual = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/guides/security.md"
        ));
        let manual = manual.expect("the manual is readable");
        let rules = manual.split("```").find_map(|block| block.strip_prefix("acl\n"));
        let users = rules.expect("the manual has rules").to_owned() + "user tester on >tester ~* &* +@all\n";
        let users_file = dir.path().join("users.acl");
        std::fs::write(&users_file, users).expect("the test directory is writable");
        let secret_file = dir.path().join("cluster.secret");
        std::fs::write(&secret_file, "the first secret of the site\n")
            .expect("the test directory is writable");
        let authority = Authority::new(dir.path(), "ca");
        Site {
            identity: authority.issue("node"),
            authority,
            dir,
            secret_file,
            users_file,
        }
    }

    /// Adds the users to `options`, and the credentials for both kinds of links.
    pub fn with_users(&self, options: IdemdOptions) -> IdemdOptions {
        self.with_users_only(options)
            .option("cluster-secret-file", &self.secret_file)
    }

    /// Like [`Site::with_users`], without the cluster's secret.
    pub fn with_users_only(&self, options: IdemdOptions) -> IdemdOptions {
        options
            .option("users-file", &self.users_file)
            .option("primaryuser", "replica")
            .option("primaryauth", "CHANGE-replica")
            .login("tester", "tester")
    }

    /// A node with users, client certificates and no plain port.
    pub fn options(&self) -> IdemdOptions {
        self.with_users(options())
            .tls_links(&self.identity)
            .tls_only(self.identity.tls())
    }

    /// The TLS flags of redis-cli and of the tools that follow it.
    pub fn client_flags(&self) -> Vec<String> {
        let Identity { cert, key, ca } = &self.identity;
        let files = [("--cacert", ca), ("--cert", cert), ("--key", key)];
        let flags = files
            .into_iter()
            .flat_map(|(flag, path)| [flag.to_owned(), path.display().to_string()]);
        flags.chain(["--tls".to_owned()]).collect()
    }
}
