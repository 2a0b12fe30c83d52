//! Flags of `object`.

use std::path::PathBuf;

use clap::Subcommand;

const HELP: &str = "\
Examples:
  sinew object put models/v2.onnx --file v2.onnx
  sinew object get models/v2.onnx --file copy.onnx
  sinew object ls models
  sinew stream rm OBJ_models                         remove the whole store";

#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum ObjectCommand {
    /// Store a file, or else standard input; creates the store if necessary
    Put {
        /// STORE/NAME
        #[arg(value_parser = parse_path)]
        object: ObjectPath,
        /// Read this file
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Write an object to a file, or else to standard output; exit code 4 if there is none
    Get {
        /// STORE/NAME
        #[arg(value_parser = parse_path)]
        object: ObjectPath,
        /// Write this file, as cp would. It changes only when the object is whole, and keeps its mode and owner
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Accept the data of a copy that lags, instead of exit code 3
        #[arg(long, env = "SINEW_OBJECT_GET_STALE", hide_env = true)]
        stale: bool,
    },
    /// List the objects of a store, or else the stores
    #[command(alias = "list")]
    Ls {
        /// Name of the store
        store: Option<String>,
        /// Accept the data of a copy that lags, instead of exit code 3
        #[arg(long, env = "SINEW_OBJECT_LS_STALE", hide_env = true)]
        stale: bool,
    },
    /// Remove an object; exit code 4 if there is none
    #[command(aliases = ["remove", "delete"])]
    Rm {
        /// STORE/NAME
        #[arg(value_parser = parse_path)]
        object: ObjectPath,
    },
}

#[derive(Debug, Clone)]
pub(crate) struct ObjectPath {
    pub(crate) store: String,
    pub(crate) name: String,
}

fn parse_path(text: &str) -> Result<ObjectPath, String> {
    match text.split_once('/') {
        Some((store, name)) if !store.is_empty() && !name.is_empty() => {
            Ok(ObjectPath { store: store.to_owned(), name: name.to_owned() })
        }
        _ => Err("write STORE/NAME, such as models/v2.onnx".to_owned()),
    }
}
