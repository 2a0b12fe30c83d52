//! `sinew healthcheck`: asks a node whether it is ready. Made for containers, which may have no shell or HTTP client.

use serde_json::json;
use sinew_observe::api::{Failing, Report};

use super::admin::{self, Admin, Verbatim};
use crate::cli::{AdminFlags, Common};
use crate::exit::Code;
use crate::output::Output;

pub(crate) async fn run(flags: AdminFlags, common: Common, output: Output) -> anyhow::Result<Code> {
    let asked = async {
        let admin = Admin::find_named(flags, &common).await?;
        admin::get::<Verbatim<Report>>(&admin, "/readyz", common.timeout()).await
    };
    let (status, report) = match asked.await {
        Ok(answer) => answer,
        Err(error) => {
            output.error(format_args!("{error:#}"));
            // Docker gives other codes than 0 and 1 no meaning.
            return Ok(Code::Failure);
        }
    };
    let ready = status == 200;
    let words = if ready { "ready".to_owned() } else { format!("not ready: {}", failing(&report)) };
    output.result(&json!({ "ready": ready, "status": status, "report": report }), words)?;
    Ok(if ready { Code::Ok } else { Code::Failure })
}

/// The failing checks in words.
pub(super) fn failing(report: &Report) -> String {
    let mut rows: Vec<_> = report.failing.iter().collect();
    // A new node that cannot join also fails this check, and the cause should come first.
    rows.sort_by_key(|row| row.check == "rollout");

    let words =
        |row: &Failing| [&row.check, &row.reason].map(|text| if text.is_empty() { "?" } else { text }).join(": ");
    rows.into_iter().map(words).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::admin::answer;

    #[test]
    fn what_fails_is_put_into_words() {
        let report = answer(json!({ "failing": [{ "check": "serving", "reason": "draining" }, { "check": "x" }] }));
        assert_eq!(failing(&report), "serving: draining; x: ?");
        assert_eq!(failing(&answer(json!({}))), "");
    }
}
