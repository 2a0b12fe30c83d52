//! Shows the findings of `sinew check`, with its default thresholds.

use std::time::Duration;

use clap::{Args, Command, FromArgMatches};

use super::report::{Line, Verdict};
use crate::cli::Check;
use crate::commands::admin::Admin;
use crate::commands::check;
use crate::commands::check::report::{Finding, State};

pub(super) async fn lines(admin: &Admin, limit: Duration) -> Vec<Line> {
    let report = async {
        let defaults = Check::augment_args(Command::new("check")).try_get_matches_from(["check"])?;
        check::look(&Check::from_arg_matches(&defaults)?, admin, limit).await
    };

    match report.await {
        Ok(report) => report.findings.into_iter().map(line).collect(),
        Err(error) => vec![Line::unknown("health", format!("{error:#}"))],
    }
}

fn line(finding: Finding) -> Line {
    let detail = finding.detail.replace(": see `sinew doctor`", "");
    match finding.state {
        State::Ok => Line::passed("health", detail),
        State::Unknown => Line::unknown("health", detail),
        State::Warning => Line { verdict: Verdict::Warning, ..Line::passed("health", detail) },
        State::Critical => Line::failed("health", detail, "`sinew check` shows whether this is over"),
    }
}
