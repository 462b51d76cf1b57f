//! The commands that a connection above `maxclients` may send: an optional `AUTH`, then `IDEMREPL 1`.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use idem_protocol::command::args::is;
use idem_protocol::resp::decode::{Decoder, Step};
use idem_protocol::resp::encode::Reply;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::limits::{BEFORE_LOGIN, QUERY_BYTES_BEFORE_LOGIN};
use super::socket;
use crate::acl::{DEFAULT_USER, Denial, Reason, User};
use crate::clients::Socket;
use crate::commands::describe_unregistered;
use crate::core::{Core, Shared};

/// A silent client gets its error after this time.
const COMMAND_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns the link's user and the bytes after `IDEMREPL 1`. Returns `None` for any other client.
pub(super) async fn read(
    shared: &Shared,
    socket: &mut Socket,
    address: SocketAddr,
) -> Option<(Rc<User>, Vec<u8>)> {
    if !socket::short_handshake(&mut socket.stream).await {
        return None;
    }
    let mut input = Vec::new();
    let mut words = read_command(socket, &mut input).await?;
    let user = if is(&words[0], "AUTH") {
        let user =
            log_in(&mut shared.core.borrow_mut(), &words[1..], address).filter(|user| user.may_link())?;
        socket::send_first(&mut socket.stream, &Reply::Ok).await.ok()?;
        words = read_command(socket, &mut input).await?;
        user
    } else {
        shared.core.borrow().state.acl.users.automatic()?
    };
    let is_link = matches!(&words[..], [name, version] if is(name, "IDEMREPL") && version == b"1");
    (is_link && user.may_link()).then_some((user, input))
}

/// Records a failure as AUTH does. A full server must not allow unnoticed guessing.
fn log_in(core: &mut Core, credentials: &[Vec<u8>], address: SocketAddr) -> Option<Rc<User>> {
    let (name, password) = match credentials {
        [password] => (DEFAULT_USER.as_bytes(), password),
        [name, password] => (&name[..], password),
        _ => return None,
    };
    let acl = &mut core.state.acl;
    let user = acl.users.authenticate(name, password);
    if user.is_none() {
        let denial = Denial {
            reason: Reason::Auth,
            object: b"AUTH",
        };
        // Libraries parse the line and expect every field.
        let client = describe_unregistered(address);
        acl.denials
            .record(denial, name, false, client, core.state.clock.now());
        core.state.client_log.login_failed(address);
    }
    user
}

/// Removes the next command from `input`, reading more as needed. A command has at least one word.
async fn read_command(socket: &mut Socket, input: &mut Vec<u8>) -> Option<Vec<Vec<u8>>> {
    let mut decoder = Decoder::new();
    let reading = async {
        loop {
            match decoder.step(input, &BEFORE_LOGIN) {
                Step::Command { consumed } => return Some(consumed),
                Step::NeedMore { .. } if input.len() < QUERY_BYTES_BEFORE_LOGIN => {
                    socket
                        .stream
                        .read_buf(input)
                        .await
                        .ok()
                        .filter(|count| *count > 0)?;
                }
                _ => return None,
            }
        }
    };
    let consumed = timeout(COMMAND_TIMEOUT, reading).await.ok()??;
    let words = decoder.args(input).iter().map(<[u8]>::to_vec).collect();
    input.drain(..consumed);
    Some(words)
}
