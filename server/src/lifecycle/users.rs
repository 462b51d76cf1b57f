//! Loads a replaced users file, as ACL LOAD does.
//!
//! The watch belongs to the core, because ACL LOAD and ACL SAVE reset it. SIGHUP does not load this file: log rotation
//! would then undo an ACL SETUSER.

use std::path::PathBuf;
use std::rc::Rc;

use idem_options::watch::{Contents, POLL_INTERVAL};
use idem_protocol::escape::escape;
use tokio::task::spawn_blocking;

use crate::acl::{self, Users};
use crate::clients::{Action, Actor};
use crate::commands::update_clients;
use crate::core::{Core, Phase, Shared};
use crate::os::reload;

/// Polls the file at `path` until the run begins to end.
pub(super) async fn follow_file(shared: Rc<Shared>, path: PathBuf) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let paths = [path.clone()];
        let read = spawn_blocking(move || Contents::read(&paths)).await;
        let (Ok(contents), false) = (read, shared.is_stopping()) else {
            return;
        };
        let core = &mut *shared.core.borrow_mut();
        let acl = &mut core.state.acl;
        let options = core.state.config.options();
        let watch = acl.watch.as_mut().expect("a users file has a watch");
        let Some(checked) = watch.poll(contents) else {
            reload::publish(watch);
            continue;
        };
        match checked.and_then(|()| acl::load_changed(watch, &acl.users, options)) {
            Ok(users) => {
                reload::finish(watch, Ok(()));
                replace(core, users);
                shared.wake_core();
            }
            Err(reason) => reload::finish(watch, Err(reason)),
        }
    }
}

fn replace(core: &mut Core, users: Users) {
    let state = &mut core.state;
    let changed = users.changed_since(&state.acl.users).join(" ");
    let actor = Actor {
        user: "(server)".to_owned(),
        // No client has port 0.
        address: (std::net::Ipv4Addr::LOCALHOST, 0).into(),
    };
    let action = Action {
        name: "acl|load",
        effect: "the users file has changed",
        db: None,
        is_limited: false,
    };
    state.audit.write(&actor, action, || escape(changed.as_bytes()));
    state.acl.users = users;
    update_clients(state, None);
    if state.phase == Phase::Serving {
        core.serving().close_revoked_links(None);
    }
}
