//! The gateway in front of shards, with the users of the manual.

use idem_harness::nodes::options;
use idem_harness::shards::Shards;
use idem_harness::site::Site;

use crate::backend::{Scripted, response};
use crate::support::Gateway;
use idem_harness::http::Message;

#[test]
fn responses_replay_after_their_slots_have_moved() {
    let (backend, site) = (Scripted::start(), Site::create());
    let mut shards = Shards::start(&[1, 1], &site.with_users(options()));
    let [operator, password] = ["operator", "gateway"].map(|user| {
        let path = site.dir.path().join(user);
        std::fs::write(&path, format!("CHANGE-{user}\n")).unwrap();
        path
    });
    shards.flags = format!("--user operator --password-file {}", operator.display());
    shards.create(&[0, 1]);
    let gateway = Gateway::with_flags(&format!(
        "--upstream http://{} --store redis://gateway@{} --key-prefix shop: --store-shards --store-password-file {}",
        backend.address,
        shards[0].addresses(),
        password.display()
    ));
    let requests = Vec::from_iter((0..32).map(|key| Message::post("/pay", &key.to_string(), "pay")));
    for request in &requests {
        backend.exchange(&gateway, request, &response(201, "", "paid"));
    }
    assert_ne!(shards[0].primary().ask("DBSIZE"), ":0");
    shards.rebalance(&[0]);
    assert!(requests.iter().all(|request| gateway.call(request).is_replay()));
}
