//! The commands that idemctl suggests. An operator pastes them, so each one has the login and the TLS files of this run.

use std::fs;
use std::path::{Path, PathBuf};

use idem_cli::{ConnectArgs, PASSWORD_VARIABLE};
use idem_tool_client::deployment::{Connection, Deployment};
use idem_tool_client::survey::Survey;

use crate::output::{Remark, shell_word};

/// The login of a command that the present user may not run.
const OTHER_USER: &str = " --user USER";

/// What a command needs, and what a user may do. Each level includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rights {
    Read,
    Resolve,
    Administer,
}

#[derive(Clone, Debug)]
pub(crate) struct Commands {
    /// ADDR, quoted for a shell.
    addr: String,
    flags: Connection,
    rights: Rights,
}

impl Commands {
    /// For ADDR as the operator has given it, and a user whose rights are unknown.
    pub(crate) fn new(addresses: &[String], flags: &Connection) -> Commands {
        Commands {
            addr: shell_word(&addresses.join(",")),
            flags: flags.clone(),
            rights: Rights::Administer,
        }
    }

    /// For ADDR, or for another node if none of ADDR has answered.
    pub(crate) fn of(deployment: &Deployment, survey: &Survey) -> Commands {
        let seeds = deployment.seeds();
        let answering = || survey.answering().map(|(node, _)| &node.dialed);
        let addresses = match answering().next() {
            Some(other) if !answering().any(|address| seeds.contains(address)) => std::slice::from_ref(other),
            _ => seeds,
        };
        Commands::new(addresses, deployment.flags()).with_rights_in(survey)
    }

    /// Takes the least rights that a node reports for this user.
    pub(crate) fn with_rights_in(self, survey: &Survey) -> Commands {
        let reported = survey
            .answering()
            .map(|(_, info)| match info.login_rights.as_deref() {
                Some("read") => Rights::Read,
                Some("resolve") => Rights::Resolve,
                _ => Rights::Administer,
            });
        Commands {
            rights: reported.min().unwrap_or(self.rights),
            ..self
        }
    }

    /// ADDR and the connection flags, for a command of idemctl.
    pub(crate) fn arguments(&self, needs: Rights) -> String {
        format!("{}{}", self.addr, self.tool_flags(needs))
    }

    /// A status that checks a further address too.
    pub(crate) fn status_with(&self, address: &str) -> String {
        format!(
            "idemctl status {},{address}{}",
            self.addr,
            self.tool_flags(Rights::Read)
        )
    }

    /// A merge into the deployment of ADDR, or into the server `to`.
    pub(crate) fn merge(&self, source: &str, to: Option<&str>) -> String {
        let to = to.map_or(self.addr.clone(), shell_word);
        format!(
            "walctl merge {source} --to {to}{}",
            self.tool_flags(Rights::Administer)
        )
    }

    /// An administrative command for the server at `address`.
    pub(crate) fn redis_cli(&self, address: &str, command: &str) -> String {
        let (host, port) = host_and_port(address);
        let connect = &self.flags.connect;
        // redis-cli reads no password file.
        let (variable, login) = match &connect.password_file {
            _ if self.rights < Rights::Administer => (String::new(), OTHER_USER.to_owned()),
            None => (String::new(), user_flag(connect)),
            Some(path) if is_readable_by_shell(path, connect) => (
                format!("{PASSWORD_VARIABLE}=$(head -n 1 {}) ", path_word(path)),
                user_flag(connect),
            ),
            Some(_) => (String::new(), user_flag(connect) + " --askpass"),
        };
        let tls = tls_flags(connect);
        format!("{variable}redis-cli -h {host} -p {port}{login}{tls} {command}")
    }

    /// The explanation of USER, if one of `commands` has it.
    pub(crate) fn remark<'a>(&self, mut commands: impl Iterator<Item = &'a String>) -> Option<Remark> {
        let is_needed =
            self.rights < Rights::Administer && commands.any(|command| command.contains(OTHER_USER));
        is_needed.then(|| Remark {
            title: "Login: your user may not run the commands with USER".to_owned(),
            lines: vec![format!(
                "Name a user with the rules of `operator` in security.md instead, and put its password into {PASSWORD_VARIABLE}."
            )],
            command: None,
        })
    }

    fn tool_flags(&self, needs: Rights) -> String {
        let connect = &self.flags.connect;
        let mut flags = OTHER_USER.to_owned();
        if self.rights >= needs {
            // A pipe cannot be read again. The pasted command then fails, and names the missing password.
            let password_file = connect.password_file.clone().filter(|path| path.is_file());
            flags = user_flag(connect) + &path_flag("password-file", &password_file);
        }
        flags += &tls_flags(connect);
        if self.flags.port_forward {
            flags += " --port-forward";
        }
        if let Some(id) = self.flags.deployment {
            flags += &format!(" --deployment {id}");
        }
        flags
    }
}

/// The two words that redis-cli and REPLICAOF take for an address.
pub(crate) fn host_and_port(address: &str) -> (String, String) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (shell_word(host.trim_matches(['[', ']'])), shell_word(port))
}

/// Whether the first line has exactly the bytes of the password. A file from Windows has more.
fn is_readable_by_shell(path: &Path, connect: &ConnectArgs) -> bool {
    path.is_file()
        && fs::read(path).is_ok_and(|bytes| {
            let line = bytes.split(|byte| *byte == b'\n').next();
            connect
                .password()
                .is_ok_and(|password| line == Some(password.as_bytes()))
        })
}

fn user_flag(connect: &ConnectArgs) -> String {
    String::from_iter(
        connect
            .user
            .iter()
            .map(|user| format!(" --user {}", shell_word(user))),
    )
}

/// redis-cli and our tools have the same flags for TLS.
fn tls_flags(connect: &ConnectArgs) -> String {
    let files = [
        path_flag("cacert", &connect.cacert),
        path_flag("cert", &connect.cert),
        path_flag("key", &connect.key),
    ];
    format!("{}{}", if connect.tls { " --tls" } else { "" }, files.concat())
}

fn path_flag(name: &str, path: &Option<PathBuf>) -> String {
    String::from_iter(path.iter().map(|path| format!(" --{name} {}", path_word(path))))
}

/// The operator may paste the command in another directory.
fn path_word(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    shell_word(&path.to_string_lossy())
}
