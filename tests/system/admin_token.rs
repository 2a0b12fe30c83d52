//! What commands on another host do with a node's admin token.

use anyhow::{Context, Result, ensure};
use sinew_system_tests::Network;
use sinew_tests::sinew_at;

#[tokio::test]
async fn other_hosts_need_the_token_and_every_command_sends_it() -> Result<()> {
    let token = "a-token-of-the-tests";
    let mut network = Network::new()?;
    let node = network.host()?.launch(&[], &["--admin-token", token])?.start().await?;
    let asked = node.admin_address()?.to_string();
    let elsewhere = network.host()?.place;
    let sinew = async |arguments: &[&str]| sinew_at(&elsewhere, arguments).await;

    let check = ["check", "--window", "50ms", "--cpu-wait-warning", "1000"];
    let commands: [&[&str]; 4] = [&["peers"], &["topics"], &["top", "--once"], &check];
    let wrong = ["--admin-token", "another-token-of-the-tests"];
    for command in commands {
        let run = async |more: &[&str]| sinew(&[command, &["--admin", &asked], more].concat()).await;
        let known = run(&["--admin-token", token]).await?;
        assert_eq!(known.code, Some(0), "{command:?}: {} {}", known.stdout, known.stderr);
        for (more, words) in [(&[][..], "asks for its admin token"), (&wrong, "does not take this admin token")] {
            let refused = run(more).await?;
            // A plugin of Nagios has codes of its own: unknown.
            let code = if command[0] == "check" { 3 } else { 6 };
            let said = format!("{}{}", refused.stdout, refused.stderr);
            assert_eq!(refused.code, Some(code), "{command:?}: {said}");
            ensure!(said.contains(words), "{command:?}: {said}");
        }
    }
    // Whether it is well is told to anybody.
    assert_eq!(sinew(&["healthcheck", "--admin", &asked]).await?.code, Some(0));
    // The doctor has the configuration of the node, and in it the token.
    let place = node.data_dir().to_str().context("a plain path")?;
    let doctor = sinew(&["doctor", "--open", "--admin", &asked, "--data-dir", place, "--admin-token", token]).await?;
    ensure!(doctor.stdout.contains("says that it is ready"), "{}", doctor.stdout);
    let doctor = sinew(&["doctor", "--open", "--admin", &asked, "--data-dir", place]).await?;
    ensure!(doctor.code == Some(1) && doctor.stdout.contains("asks for its admin token"), "{}", doctor.stdout);
    Ok(())
}

#[tokio::test]
async fn the_doctor_sends_no_token_from_a_data_directory_to_another_host() -> Result<()> {
    let mut network = Network::new()?;
    let node = network.host()?.launch(&[], &[])?.start().await?;
    let asked = node.admin_address()?.to_string();
    let elsewhere = network.host()?.place;
    let sinew = async |arguments: &[&str]| sinew_at(&elsewhere, arguments).await;

    let place = node.data_dir().to_str().context("a plain path")?;
    assert_eq!(sinew(&["peers", "--admin", &asked]).await?.code, Some(6));
    let doctor = sinew(&["doctor", "--open", "--admin", &asked, "--data-dir", place]).await?;
    ensure!(doctor.code == Some(1) && doctor.stdout.contains("asks for its admin token"), "{}", doctor.stdout);

    let kept = std::fs::read_to_string(node.data_dir().join("admin-token"))?;
    let peers = sinew(&["peers", "--admin", &asked, "--admin-token", kept.trim()]).await?;
    assert_eq!(peers.code, Some(0), "{}", peers.stderr);
    Ok(())
}
