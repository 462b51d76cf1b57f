//! A deliberately broken idemd, which proves that the tests can fail. `IDEM_SABOTAGE` selects its bug.
//!
//! Test builds compile the bugs into the library, and only this program can switch one on. Other builds lack them.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use idem_cluster::failover::BrokenRule;
use idem_server::lifecycle::Settings;
use idem_server::os::exit::Exit;
use idem_server::sabotage::Sabotage;

fn main() -> ExitCode {
    let mut sabotage = Sabotage::default();
    let mut settings = Settings::default();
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
        "leak" => settings.on_ready = Some(leak),
        _ => {
            eprintln!("IDEM_SABOTAGE: unknown value `{word}`");
            return Exit::Usage.into();
        }
    }
    eprintln!("*** DELIBERATELY BROKEN BUILD (IDEM_SABOTAGE={word}): IT LOSES DATA. FOR TESTS ONLY. ***");
    settings.sabotage = sabotage;
    idem_server::program::main(settings).into()
}

/// Four times a second, leaks a thread with a buffer, and with an open file in the data directory.
fn leak(_: Option<SocketAddr>) {
    let dir = std::env::args().skip_while(|word| word != "--dir").nth(1);
    let dir = dir.expect("the harness passes --dir");
    thread::spawn(move || {
        for number in 0..=u64::MAX {
            let path = Path::new(&dir).join(format!("leak-{number}"));
            thread::spawn(move || {
                let buffer = vec![1_u8; 256 << 10];
                let mut file = File::create(path).expect("the data directory is writable");
                // A test that tears a write of the log can fail this one too.
                let _ = file.write_all(&buffer);
                loop {
                    thread::park();
                }
            });
            thread::sleep(Duration::from_millis(250));
        }
    });
}
