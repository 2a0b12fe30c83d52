//! The older text format, for readers that ask for it.

use std::fmt::Write;

/// Prometheus' own text format.
///
/// Source: Prometheus, "Exposition formats", text-based format 0.0.4.
pub(crate) const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The newer format.
///
/// Source: OpenMetrics 1.0.
pub(crate) const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Converts the registry's OpenMetrics output to Prometheus' text format: counter families get the `_total` suffix,
/// info metrics become gauges, and unit and EOF lines are removed.
pub(crate) fn from_open_metrics(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + text.len() / 8);
    // The name in a HELP line depends on the TYPE line that follows it.
    let mut help: Option<(&str, &str)> = None;
    for line in text.lines() {
        let Some(comment) = line.strip_prefix("# ") else {
            out.push_str(line);
            out.push('\n');
            continue;
        };
        let mut words = comment.splitn(3, ' ');
        match (words.next(), words.next(), words.next()) {
            (Some("HELP"), Some(name), text) => help = Some((name, text.unwrap_or_default())),
            (Some("TYPE"), Some(name), Some(kind)) => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    "unknown" => ("", "untyped"),
                    _ => ("", kind),
                };
                if let Some((_, text)) = help.take().filter(|(of, _)| *of == name) {
                    writeln!(out, "# HELP {name}{suffix} {text}").expect("a String takes every write");
                }
                writeln!(out, "# TYPE {name}{suffix} {kind}").expect("a String takes every write");
            }
            // UNIT, which the name already includes, or EOF.
            _ => {}
        }
    }
    out
}

/// Whether to respond with OpenMetrics: true unless the `Accept` header prefers plain text.
pub(crate) fn takes_open_metrics(accept: &str) -> bool {
    quality(accept, "application", "openmetrics-text") >= quality(accept, "text", "plain")
}

/// The quality value, 0 to 1, of the most specific media range that matches.
///
/// Source: RFC 9110, 12.5.1.
fn quality(accept: &str, kind: &str, subkind: &str) -> f32 {
    let mut best = (0, 0.0);
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let Some((range_kind, range_subkind)) = parts.next().and_then(|name| name.split_once('/')) else { continue };
        let exactness = match (range_kind, range_subkind) {
            ("*", "*") => 1,
            (one, "*") if one.eq_ignore_ascii_case(kind) => 2,
            (one, other) if one.eq_ignore_ascii_case(kind) && other.eq_ignore_ascii_case(subkind) => 3,
            _ => continue,
        };
        if exactness > best.0 {
            let weight = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
            best = (exactness, weight.and_then(|weight| weight.trim().parse().ok()).unwrap_or(1.0));
        }
    }
    best.1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_gets_the_name_that_its_samples_have() {
        let open = "# HELP sinew_published Messages accepted.\n# TYPE sinew_published counter\nsinew_published_total 3\n\
                    # HELP sinew_build What the node is.\n# TYPE sinew_build info\nsinew_build_info{version=\"1\"} 1\n\
                    # HELP sinew_x_seconds How long.\n# TYPE sinew_x_seconds histogram\n# UNIT sinew_x_seconds seconds\n\
                    sinew_x_seconds_sum 0.5\nsinew_x_seconds_count 1\nsinew_x_seconds_bucket{le=\"+Inf\"} 1\n\
                    # HELP sinew_clients Clients connected.\n# TYPE sinew_clients gauge\nsinew_clients 2\n# EOF\n";
        let text = "# HELP sinew_published_total Messages accepted.\n# TYPE sinew_published_total counter\n\
                    sinew_published_total 3\n\
                    # HELP sinew_build_info What the node is.\n# TYPE sinew_build_info gauge\nsinew_build_info{version=\"1\"} 1\n\
                    # HELP sinew_x_seconds How long.\n# TYPE sinew_x_seconds histogram\n\
                    sinew_x_seconds_sum 0.5\nsinew_x_seconds_count 1\nsinew_x_seconds_bucket{le=\"+Inf\"} 1\n\
                    # HELP sinew_clients Clients connected.\n# TYPE sinew_clients gauge\nsinew_clients 2\n";
        assert_eq!(from_open_metrics(open), text);
        assert_eq!(from_open_metrics("# EOF\n"), "");
    }

    #[test]
    fn the_accept_header_selects_the_format_and_the_default_is_open_metrics() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.6,text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        for (accept, wanted) in [
            (prometheus, true),
            ("application/openmetrics-text", true),
            ("Application/OpenMetrics-Text; charset=utf-8", true),
            ("text/plain, application/openmetrics-text;q=0", false),
            ("text/plain;version=0.0.4", false),
            ("application/openmetrics-text;q=0.3, text/plain;q=0.9", false),
            ("application/openmetrics-text;q=0.9, text/plain;q=0.3", true),
            ("text/plain;q=0.5, */*;q=0.1", false),
            ("text/*", false),
            ("text/plain;q=0.2, */*", true),
            ("text/html, application/xhtml+xml, */*;q=0.8", true),
            ("application/json", true),
            ("*/*", true),
            ("", true),
        ] {
            assert_eq!(takes_open_metrics(accept), wanted, "{accept}");
        }
    }
}
