//! A full pipe that nothing reads, as when a log collector hangs.

use std::io::{self, ErrorKind, PipeReader, PipeWriter, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc::Receiver;

use rustix::io::ioctl_fionbio;

use super::kill::{Process, read_lines};

/// The reading end. Dropping it closes the pipe.
#[derive(Debug)]
pub struct StuckPipe(PipeReader);

impl StuckPipe {
    /// Starts a program whose first write to stdout or stderr blocks.
    pub fn start(mut command: Command) -> (Process, StuckPipe) {
        let (reader, writer) = io::pipe().expect("a pipe can be created");
        fill(&writer).expect("a pipe can be filled");
        command
            .stdin(Stdio::null())
            .stdout(writer.try_clone().expect("a pipe can be shared"))
            .stderr(writer);
        let child = command.spawn().expect("the program starts");
        (Process::new(child), StuckPipe(reader))
    }

    /// Begins to read the pipe. The first lines are not the program's.
    pub fn resume(self) -> Receiver<String> {
        read_lines(self.0)
    }
}

fn fill(mut pipe: &PipeWriter) -> io::Result<()> {
    ioctl_fionbio(pipe, true)?;
    let page = format!("{:4095}\n", "");
    loop {
        match pipe.write(page.as_bytes()) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(ioctl_fionbio(pipe, false)?),
            written => _ = written?,
        }
    }
}
