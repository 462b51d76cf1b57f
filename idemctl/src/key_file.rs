//! The flag that names the application's key file.

use std::path::PathBuf;

use idem_client::{Encryption, KeyFile};

use crate::exit::{Error, Result};

#[derive(Debug, clap::Args)]
pub(crate) struct KeyFileFlag {
    /// The key file of an application or a gateway that encrypts its results.
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

impl KeyFileFlag {
    pub(crate) fn read(&self) -> Result<Option<Encryption>> {
        let file = self.encryption_key_file.as_ref().map(KeyFile::read).transpose();
        Ok(file
            .map_err(Error::context("--encryption-key-file"))?
            .map(Encryption::new))
    }
}
