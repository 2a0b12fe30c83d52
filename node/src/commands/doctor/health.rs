//! Shows the findings of `sinew check`, with its default thresholds.

use std::time::Duration;

use clap::{Args, Command, FromArgMatches};

use super::report::{Line, Verdict};
use crate::cli::Check;
use crate::commands::admin::{self, Admin};
use crate::commands::check;
use crate::commands::check::report::{Finding, State};
use crate::commands::check::samples::Samples;

pub(super) async fn lines(admin: &Admin, limit: Duration) -> Vec<Line> {
    let report = async {
        let defaults = Check::augment_args(Command::new("check")).try_get_matches_from(["check"])?;
        check::look(&Check::from_arg_matches(&defaults)?, admin, limit).await
    };

    match report.await {
        Ok(report) => report.findings.into_iter().map(line).chain(unsaved_list(admin, limit).await).collect(),
        Err(error) => vec![Line::unknown("health", format!("{error:#}"))],
    }
}

/// Adds the remedy to the warning of `sinew check`.
async fn unsaved_list(admin: &Admin, limit: Duration) -> Option<Line> {
    let page = admin::page(admin, "/metrics", limit).await.ok()?;
    let detail = "the node cannot save its access list, so after a restart it may admit a revoked device";
    let mend = "give it a data directory, or set XDG_STATE_HOME to a writable one";

    let is_unsaved = Samples::parse(&page).value("sinew_access_unsaved")? > 0.0;
    is_unsaved.then(|| Line { verdict: Verdict::Warning, ..Line::failed("access", detail, mend) })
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
