//! The web console: the files of the folder `web`, embedded in the binary. They need no build step.
//!
//! `sinew-observe` serves them.

/// The form that asks for the admin token.
pub const TOKEN_PAGE: &str = include_str!("../web/token.html");

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const ICON: &str = "image/svg+xml";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// A file of the console.
#[derive(Debug)]
pub struct File {
    /// Relative to the folder `web`.
    pub path: &'static str,
    /// Its media type.
    pub kind: &'static str,
    pub bytes: &'static [u8],
}

macro_rules! files {
    ($($kind:ident $path:literal,)*) => {
        [$(File { path: $path, kind: $kind, bytes: include_bytes!(concat!("../web/", $path)) },)*]
    };
}

/// The page and everything that it loads.
pub static FILES: &[File] = &files![
    HTML "index.html",
    CSS "style.css",
    CSS "console.css",
    CSS "topology.css",
    ICON "favicon.svg",
    SCRIPT "js/alarms.js",
    SCRIPT "js/boot.js",
    SCRIPT "js/charts.js",
    SCRIPT "js/columns.js",
    SCRIPT "js/detail.js",
    SCRIPT "js/dom.js",
    SCRIPT "js/events.js",
    SCRIPT "js/feed.js",
    SCRIPT "js/figures.js",
    SCRIPT "js/find.js",
    SCRIPT "js/format.js",
    SCRIPT "js/history.js",
    SCRIPT "js/keys.js",
    SCRIPT "js/layout.js",
    SCRIPT "js/main.js",
    SCRIPT "js/members.js",
    SCRIPT "js/names.js",
    SCRIPT "js/panels.js",
    SCRIPT "js/storage.js",
    SCRIPT "js/tables.js",
    SCRIPT "js/theme.js",
    SCRIPT "js/topology.js",
    SCRIPT "js/uplinks.js",
    SCRIPT "js/pages.js",
    SCRIPT "js/problems.js",
    SCRIPT "js/site.js",
    SCRIPT "js/site-console.js",
    SCRIPT "js/console/access.js",
    SCRIPT "js/console/api.js",
    SCRIPT "js/console/backlog.js",
    SCRIPT "js/console/buckets.js",
    SCRIPT "js/console/call.js",
    SCRIPT "js/console/clients.js",
    SCRIPT "js/console/dead.js",
    SCRIPT "js/console/jobs.js",
    SCRIPT "js/console/key.js",
    SCRIPT "js/console/login.js",
    SCRIPT "js/console/main.js",
    SCRIPT "js/console/messages.js",
    SCRIPT "js/console/objects.js",
    SCRIPT "js/console/payload.js",
    SCRIPT "js/console/plot.js",
    SCRIPT "js/console/schedules.js",
    SCRIPT "js/console/services.js",
    SCRIPT "js/console/streams.js",
    SCRIPT "js/console/topic.js",
    SCRIPT "js/console/topics.js",
    SCRIPT "js/console/ui.js",
    SCRIPT "vendor/uplot/uPlot.iife.min.js",
    CSS "vendor/uplot/uPlot.min.css",
];
