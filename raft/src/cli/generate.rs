//! `generate`: what a package, a shell or Kubernetes needs to know about the command line.

mod kubernetes;

use std::path::PathBuf;

use clap::Subcommand;
use clap_complete::Shell;

use super::failure::Failure;
use super::files::cannot_write;
use super::output::print_bytes;
use super::variables;
use crate::program_name::program_name;

/// Write completions for a shell, man pages, or manifests for Kubernetes.
///
/// Exit codes: 0 written; 1 not written; 2 wrong usage.
#[derive(Subcommand)]
pub(super) enum Generate {
    /// Print the completions for a shell.
    ///
    /// For bash: traitwire generate completions bash > ~/.local/share/bash-completion/completions/traitwire
    ///
    /// Exit codes: 0 printed; 1 not printed; 2 wrong usage.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Write a man page for each command into a directory.
    ///
    /// Exit codes: 0 written; 1 the directory cannot be written; 2 wrong usage.
    Man {
        /// The directory.
        #[arg(id = "folder", value_name = "DIR")]
        directory: PathBuf,
    },
    Kubernetes(Box<kubernetes::Kubernetes>),
}

impl Generate {
    pub(super) fn run(self) -> Result<u8, Failure> {
        // The definition of the whole command line, from which completions and man pages are made.
        let mut command = variables::command();
        match self {
            Self::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut command, program_name(), &mut script);
                print_bytes(&script)?;
            }
            Self::Man { directory } => {
                let cannot = |error| cannot_write(&directory, &error);
                std::fs::create_dir_all(&directory).map_err(cannot)?;
                clap_mangen::generate_to(command, &directory).map_err(cannot)?;
            }
            Self::Kubernetes(options) => print_bytes(options.manifests()?.as_bytes())?,
        }
        Ok(0)
    }
}
