//! `sinew find`, `--about` and `/api/v1/find` on a mesh of two nodes.

use anyhow::Result;
use rustix::process::Signal;
use sinew_tests::{Cluster, Running, Server, signal, sinew};

#[tokio::test(flavor = "multi_thread")]
async fn services_are_found_by_their_descriptions() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let (here, there) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (server, other) = (here.server(), there.server());
    let about = "--about=\u{feff}Prints the shipping\r\nlabel of a parcel\r";
    let _label = Running::start(&["serve", "a.one", about, "--metadata=example=4711", "--server", &other])?;
    let _scale = Running::start(&["svc", "announce", "a.two", "--about=Weighs parcels", "--server", &server])?;
    here.knows("a.one", 1).await?;
    here.knows("a.two", 1).await?;
    let find = async |words: &[&str]| sinew(&[&["find", "--server", &server], words].concat()).await;

    let rows = find(&["--json", "--wait=10s", "print", "a label for my parcel"]).await?.ok()?;
    assert_eq!(rows.iter().map(|row| &row["name"]).collect::<Vec<_>>(), ["a.one", "a.two"]);
    assert_eq!(rows[0]["about"], "Prints the shipping label of a parcel");
    let api = here.api("/api/v1/find?q=print+a%20label+for+my+parcel&wait_ms=4000").await?;
    assert_eq!(api, serde_json::json!({ "services": rows, "missing": 0 }));
    let best = here.api("/api/v1/find?q=print+a+label+for+my+parcel&wait_ms=4000&limit=1").await?;
    assert_eq!(best["services"], serde_json::json!([rows[0]]));
    let table = find(&["--wait=10s", "--limit=1", "parcel label"]).await?.stdout;
    assert!(table.ends_with("of a parcel (example: 4711)\n"), "{table}");
    assert_eq!(find(&["--wait=10s", "volcano"]).await?.code, Some(4));

    let long = "x".repeat(513);
    assert_eq!(find(&["--wait=11s", "label"]).await?.code, Some(2));
    assert_eq!(find(&[&long]).await?.code, Some(2));
    assert_eq!(sinew(&["serve", "b", "--about", &long[..257], "--server", &server]).await?.code, Some(2));
    for query in ["", "?q=a&wait_ms=soon", "?q=a&wait=1s", "?q=a&limit=0", &format!("?q={long}")] {
        assert_eq!(here.admin(&format!("/api/v1/find{query}")).await?.0, 400, "{query}");
    }

    signal(there.pid(), Signal::STOP)?;
    let partial = find(&["label"]).await?;
    assert_eq!((partial.code, partial.stderr.contains("incomplete")), (Some(3), true), "{partial:?}");
    Ok(())
}
