//! Keeps log filters working that name crates which have since been merged into others.

use tracing::level_filters::LevelFilter;

/// Former crates, and the targets under which their code logs now.
const RENAMED: [(&str, &[&str]); 4] = [
    ("sinew_gateway", &["sinew_peers::client", "sinew_peers::accept"]),
    ("sinew_mesh", &["sinew_peers::realm", "sinew_peers::node", "sinew_peers::pool"]),
    ("sinew_rpc", &["sinew_services::calls"]),
    ("sinew_discovery", &["sinew_services::find"]),
];

/// Adds directives for the current targets of each former crate in `filter`. A module of a former crate stands for the
/// whole crate.
pub(super) fn translate(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',').map(str::trim) {
        let (target, rest) = directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));
        if let Some((_, targets)) = RENAMED.iter().find(|(old, _)| target.split("::").next() == Some(old)) {
            directives.extend(targets.iter().map(|target| format!("{target}{rest}")));
        }
    }
    // The last directive for a target wins: the most verbose of the translated ones, unless the user names the target
    // itself.
    directives.sort_by_key(|directive| {
        directive.rsplit_once('=').and_then(|(_, level)| level.parse().ok()).unwrap_or(LevelFilter::TRACE)
    });
    directives.push(filter.to_owned());
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::EnvFilter;

    use super::*;

    #[test]
    fn former_crates_select_their_current_targets() {
        for (filter, expected) in [
            ("warn,sinew_gateway=debug", "sinew_peers::accept=debug"),
            ("sinew_mesh::pool::dial", "sinew_peers::realm=trace"),
            ("sinew_discovery[lookup]=info", "sinew_services::find[lookup]=info"),
            ("sinew_rpc=debug,sinew_rpc::table=off", "sinew_services::calls=debug"),
            ("sinew_services::calls=warn,sinew_rpc=debug", "sinew_services::calls=warn"),
        ] {
            let effective = EnvFilter::try_new(translate(filter)).expect(filter).to_string();
            assert!(effective.split(',').any(|directive| directive == expected), "{filter}: {effective}");
        }
        assert_eq!(translate("info,sinew_meshy=debug"), "info,sinew_meshy=debug");
    }
}
