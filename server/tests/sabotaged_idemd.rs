//! A deliberately broken idemd, which proves that the tests can fail. `IDEM_SABOTAGE` selects its bug.
//!
//! Test builds compile the bugs into the library, and only this program can switch one on. Other builds lack them.

use std::process::ExitCode;

use idem_cluster::failover::BrokenRule;
use idem_server::lifecycle::{Sabotage, Settings};
use idem_server::os::exit::Exit;

fn main() -> ExitCode {
    let mut sabotage = Sabotage::default();
    let word = std::env::var("IDEM_SABOTAGE").unwrap_or_default();
    match word.as_str() {
        "" => {}
        "reply-before-sync" => sabotage.node = idem_engine::Sabotage::ReplyBeforeSync,
        "follower-ignores-epoch" => sabotage.follower_ignores_epoch = true,
        "member-removed-early" => sabotage.cluster = Some(BrokenRule::RemoveEarly),
        "member-added-late" => sabotage.cluster = Some(BrokenRule::AddLate),
        "epoch-reused" => sabotage.cluster = Some(BrokenRule::ReuseEpoch),
        "no-directory-sync" => sabotage.no_directory_sync = true,
        "no-result-sync" => sabotage.no_result_sync = true,
        "file-removed-early" => sabotage.node = idem_engine::Sabotage::FileRemovedEarly,
        "release-before-index" => sabotage.node = idem_engine::Sabotage::ReleaseBeforeIndex,
        "lost-tombstone" => sabotage.node = idem_engine::Sabotage::LostTombstone,
        "short-hash" => sabotage.has_short_hash = true,
        "deadline-in-second-record" => sabotage.node = idem_engine::Sabotage::DeadlineInSecondRecord,
        "eternal-result" => sabotage.node = idem_engine::Sabotage::EternalResult,
        _ => {
            eprintln!("IDEM_SABOTAGE: unknown value `{word}`");
            return Exit::Usage.into();
        }
    }
    eprintln!("*** DELIBERATELY BROKEN BUILD (IDEM_SABOTAGE={word}): IT LOSES DATA. FOR TESTS ONLY. ***");
    let settings = Settings {
        sabotage,
        ..Settings::default()
    };
    idem_server::program::main(settings).into()
}
