//! `idemctl inspect`: prints one operation.

use idem_cli::parse::{self, Bytes};
use idem_tool_client::deployment::{Deployment, Target};
use idem_tool_client::primary::Primary;

use crate::description::describe;
use crate::exit::{Error, Exit, Result};
use crate::key_file::KeyFileFlag;
use crate::operation::derive_name;
use crate::output::{IDEMCTL, Output};
use crate::suggest::{Commands, Rights};

const HELP: &str = "\
The state is completed, pending (the hold has not ended), abandoned (the hold has ended without a result) or missing. A missing \
key is marked as aborted if an abort has left its creation time behind.

For an abandoned operation, the output ends with the commands that resolve it. They name this attempt's owner, so inspect \
first, and ask the provider afterwards.

The text shows the first 2,000 bytes of the result, and --json shows all of it. The user needs the permission +get to see a \
result or the mark of an abort. The exit code is 2 if the key file does not decrypt the result.

Examples:
  idemctl inspect 10.0.0.1:6379 payments:charge:1001
  idemctl inspect 10.0.0.1:6379 payments:charge:1001 --derive charge";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    key_file: KeyFileFlag,
    #[command(flatten)]
    target: Target,
    /// The whole key, including the prefix that the library adds.
    #[arg(value_name = "KEY", value_parser = parse::bytes(), help_heading = None::<&str>)]
    operation: Bytes,
    /// The key's database.
    #[arg(long, value_name = "N", default_value_t = 0, help_heading = None::<&str>)]
    db: u8,
    /// Also show the id that the work got from `derive(NAME)`, by which a provider knows the operation.
    #[arg(long, value_name = "NAME", value_parser = derive_name, help_heading = None::<&str>)]
    derive: Option<String>,
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let encryption = args.key_file.read()?;
    let mut primary = Primary::find(Deployment::new(&args.target, IDEMCTL)?).await?;
    let mut description = describe(&mut primary, args.db, &args.operation.0, encryption.as_ref()).await?;
    description.derive_name = args.derive;
    let mut lines: Vec<_> = description
        .rows()
        .into_iter()
        .map(|(name, value)| format!("{name:11}  {value}"))
        .collect();
    let commands = Commands::new(primary.deployment.seeds(), primary.deployment.flags());
    let choices = description.choices(&commands.arguments(Rights::Resolve));
    lines.extend(choices.iter().map(|choices| format!("\n{choices}")));
    out.print(&description.json(choices), lines.join("\n"))?;
    // JSON has no field for the reason.
    match description.decryption_error {
        Some(error) if out.is_json => Err(Error::unresolved(error.to_string())),
        error => Ok(Exit::fine_if(error.is_none())),
    }
}
