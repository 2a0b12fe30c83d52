//! The value of the setting `invite`, which is a path or a secret. No error quotes a text that may be a secret.

use std::path::{Path, PathBuf};

use sinew_access::{InviteFile, JoinFile};

use super::text::unquote;
use super::values::parse_path;

/// Every secret of a realm has a longer run of letters and digits, and hardly any path has.
const SECRET_RUN: usize = 40;

pub(super) enum Given {
    Path(PathBuf),
    Text(Box<JoinFile>),
}

impl Given {
    pub(super) fn parse(value: &str) -> Result<Self, String> {
        let value = value.trim_start_matches('\u{feff}').trim();
        let has_run = value.split(|c: char| !c.is_ascii_alphanumeric()).any(|run| run.len() >= SECRET_RUN);
        let may_be_secret = value.contains('\n') || (has_run && !value.starts_with(['/', '~', '.']));
        if !may_be_secret || Path::new(value).exists() {
            return parse_path(value).map(Self::Path);
        }

        match value.parse().or_else(|error| unquote(value).parse().map_err(|_| error)) {
            Ok(file) => Ok(Self::Text(Box::new(file))),
            Err(_) if value.parse::<InviteFile>().is_ok() => {
                Err("this invite issues client certificates; to get one for a node: sinew invite --dir DIR".to_owned())
            }
            Err(error) => Err(format!("is not a whole join file with its line breaks, nor the path of one ({error})")),
        }
    }
}
