//! `sluicectl man-pages`: generates the manual pages from the command line grammar.

use std::path::PathBuf;

use clap::{Args, CommandFactory};

use super::Arguments;

use crate::failure::{Failure, Result};

/// Write the manual pages to a directory.
#[derive(Args, Debug)]
pub(crate) struct ManPages {
    /// Directory for the pages; created if it does not exist.
    dir: PathBuf,
}

impl ManPages {
    pub(crate) fn run(&self) -> Result<()> {
        std::fs::create_dir_all(&self.dir)
            .and_then(|()| clap_mangen::generate_to(Arguments::command(), &self.dir))
            .map_err(|error| Failure::cannot_write(self.dir.display(), &error))
    }
}
