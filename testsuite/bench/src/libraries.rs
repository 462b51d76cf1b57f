//! The part `libraries`: the Go and Java libraries beside BEGIN and COMPLETE by hand, on the same Redis library.
//!
//! One process per language has both ways. It reads lines `library|manual CALLERS MILLISECONDS`, and prints the number
//! of completed operations after each. The server's counter must confirm that number.

use std::io::Write;
use std::process::Command;
use std::time::{Duration, Instant};

use idem_harness::callers::Program;
use idem_harness::process::Daemon;

use super::failure::Failure;
use super::options::Options;
use super::pin;
use super::server::{Server, Testbed, idemd_options, info};

/// The threads or goroutines that call at once.
pub(crate) const CALLERS: usize = 50;
const PROGRAMS: [(&str, &str); 2] = [("Go", "go-rates"), ("Java", "java-rates")];
/// A JVM on one core compiles for many seconds.
const WARM_UP_ROUNDS: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(120);

/// The rates of one language.
#[derive(Clone, Debug)]
pub(crate) struct LibraryRates {
    /// The language.
    pub language: &'static str,
    /// The operations per second of each round: with the library, and by hand.
    pub rounds: Vec<[f64; 2]>,
}

/// Measures both languages. The callers run on the generator's core.
pub(crate) fn measure(testbed: &Testbed, options: &Options) -> Result<Vec<LibraryRates>, Failure> {
    let measure_one = |(language, program)| {
        let (dir, flags) = (testbed.root.join(program), idemd_options(testbed));
        let server = pin::on_server_core(testbed.cores, || Server::start_with(&dir, &flags))?;
        let command = Program::Built(program).command(&[server.address()]);
        let rounds = alternate(command.map_err(Failure::new)?, &server, options)?;
        server.kill_and_remove()?;
        Ok(LibraryRates { language, rounds })
    };
    PROGRAMS.into_iter().map(measure_one).collect()
}

fn alternate(mut command: Command, server: &Server, options: &Options) -> Result<Vec<[f64; 2]>, Failure> {
    let ((program, mut input), mut client) = (Daemon::start_with_input(&mut command), server.client()?);
    let (warm_up, time) = match options.wait_for_idle {
        true => (WARM_UP_ROUNDS, options.phase_time),
        false => (0, Duration::from_millis(50)),
    };
    let mut rounds = vec![[0.0; 2]; warm_up + options.rounds];
    for (round, rates) in rounds.iter_mut().enumerate() {
        for way in [round % 2, 1 - round % 2] {
            let (name, began) = (["library", "manual"][way], Instant::now());
            writeln!(input, "{name} {CALLERS} {}", time.as_millis())
                .map_err(Failure::io("starting a phase"))?;
            let (count, elapsed) = (program.next_line(time + TIMEOUT), began.elapsed());
            let completed = info(&mut client, "idem_records")? - info(&mut client, "idem_pending_records")?;
            if count != Ok(completed.to_string()) {
                return Err(Failure::new(format!(
                    "{command:?} reports {count:?} operations, but the server has {completed}: {}",
                    program.stderr()
                )));
            }
            rates[way] = completed / elapsed.as_secs_f64();
            client.ask("FLUSHALL");
        }
    }
    Ok(rounds.split_off(warm_up))
}
