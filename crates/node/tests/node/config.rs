//! Layers, origins, and what is said about a wrong value.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use sinew_node::{ConfigError, KEYS, Key, Loader, LogFormat, Mesh, Origin, Settings};

fn read(text: &str) -> Result<sinew_node::Loaded, ConfigError> {
    Loader::new(Settings::default()).toml(Path::new("sinew.toml"), text)?.finish()
}

fn complaint(text: &str) -> String {
    read(text).expect_err(text).to_string()
}

fn var(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

fn key(name: &str) -> &'static Key {
    Key::find(name).expect("the key is known")
}

#[test]
fn listeners_of_different_keys_cannot_share_a_port() {
    for (text, other) in [
        ("listen = 'tls://127.0.0.1:4600'", "admin (127.0.0.1:4600)"),
        ("listen = 'quic://localhost:4500'", "mesh.listen (/ip4/127.0.0.1/udp/4500/quic-v1)"),
        ("open = true\nprotocols.listen = 'mqtt://0.0.0.0:4400'", "listen (tls://127.0.0.1:4400)"),
    ] {
        assert!(complaint(text).contains(&format!("needs the same port as {other}")), "{}", complaint(text));
    }
    for address in ["quic://127.0.0.1:4600", "tls://127.0.0.2:4600", "tls://[::1]:4600"] {
        read(&format!("listen = '{address}'")).expect(address);
    }
}

#[test]
fn a_mistyped_path_is_not_taken_for_a_relative_one() {
    assert!(complaint("data_dir = ''").contains("data_dir: is empty"));
    assert!(complaint("data_dir = '\"/var/lib/sinew\"'").contains("the quotes have become part of the path"));
    let socket = |text| read(text).expect(text).settings().listeners().pop().expect("has listeners").to_string();
    let (home, here) = (std::env::home_dir().expect("is set"), std::env::current_dir().expect("exists"));
    assert_eq!(socket("listen = 'unix://~/a.sock'"), format!("unix://{}", home.join("a.sock").display()));
    assert_eq!(socket("data_dir = 'd'"), format!("unix://{}", here.join("d/sinew.sock").display()));
}

#[test]
fn a_key_with_a_short_variable_names_it() {
    let error = Loader::new(Settings::default()).environment([var("SINEW_MESH_LISTEN", "off")]).expect_err("is long");
    assert_eq!(error.to_string(), "SINEW_MESH_LISTEN: mesh.listen: its variable is SINEW_MESH");
}

#[test]
fn flag_beats_environment_beats_file_beats_default() {
    let file = "realm = \"file\"\nopen = true\n[limits]\nmax_clients = 7\nidle-timeout = \"90s\"\n";
    let variables = [var("SINEW_REALM", "env"), var("SINEW_OPEN", "false"), var("SINEW_LIMITS_MAX_CLIENTS", "")];
    let loaded = Loader::new(Settings::default())
        .toml(Path::new("sinew.toml"), file)
        .and_then(|loader| loader.environment(variables))
        .and_then(|loader| loader.flag("realm", "--realm", &["flag".to_owned()]))
        .and_then(Loader::finish)
        .expect("all layers are fine");
    assert_eq!(loaded.settings().realm, "flag");
    assert_eq!(loaded.origin(key("realm")), &Origin::Flag("--realm".to_owned()));
    assert!(!loaded.settings().open);
    assert_eq!(loaded.origin(key("open")), &Origin::Environment("SINEW_OPEN".to_owned()));
    assert_eq!(loaded.settings().limits.max_clients, 7, "an empty variable counts as not set");
    assert_eq!(loaded.origin(key("limits.max_clients")), &Origin::File(PathBuf::from("sinew.toml"), 4));
    assert_eq!(loaded.settings().limits.idle_timeout, Duration::from_secs(90), "- and _ are the same in a name");
    assert_eq!(loaded.origin(key("limits.keep_alive")), &Origin::Default);
}

#[test]
fn errors_name_the_line_the_key_and_what_to_do() {
    for (text, expected) in [
        ("realm = \"a\"\n\nrealms = \"b\"\n", "sinew.toml:3: unknown key \"realms\"; did you mean \"realm\"?"),
        (
            "[limits]\nmax_cleints = 3\n",
            "sinew.toml:2: unknown key \"limits.max_cleints\"; did you mean \"limits.max_clients\"?",
        ),
        ("max_clients = 3\n", "sinew.toml:1: unknown key \"max_clients\"; did you mean \"limits.max_clients\"?"),
        ("[quantum]\nfoam = 1\n", "sinew.toml:1: unknown key \"quantum\""),
        (
            "[limits]\nidle_timeout = 60\n",
            "sinew.toml:2: limits.idle_timeout: \"60\" needs a unit: write it like 60s or 60ms",
        ),
        (
            "\n[limits]\nmax_clients = -1\n",
            "sinew.toml:3: limits.max_clients: \"-1\" is not a whole number of 0 or more",
        ),
        ("realm = [\"a\", \"b\"]\n", "sinew.toml:1: realm: expects one value, not a list"),
        ("[realm]\nname = \"a\"\n", "sinew.toml:1: realm: expects a text, a number or a list, not a table"),
        ("limits = 3\n", "sinew.toml:1: unknown key \"limits\""),
        ("[limit]\nmax_clients = 3\n", "sinew.toml:1: unknown key \"limit\"; did you mean \"limits\"?"),
        ("realm = \"a\"\nrealm = \"b\"\n", "sinew.toml:2: \"realm\" is there twice"),
        ("[log]\n[mesh]\n[log]\n", "sinew.toml:3: \"log\" is there twice"),
        (
            "[log]\nlevel = \"verbose\"\n",
            "sinew.toml:2: log.level: \"verbose\" is not a log level: use off, error, warn, info, debug or trace",
        ),
        (
            "[limits]\nmax_pending_handshakes = 9_000_000_000_000_000_000\n",
            "sinew.toml:2: limits.max_pending_handshakes: 9000000000000000000 is more than 1000000",
        ),
        ("open = \"maybe\"\n", "sinew.toml:1: open: \"maybe\" is neither true nor false"),
        ("data_dir = \"a\"\ndata-dir = \"b\"\n", "sinew.toml:2: data_dir: was given before, at sinew.toml:1"),
        (
            "[limits]\nmax_queue_bytes = \"4 parsecs\"\n",
            "sinew.toml:2: limits.max_queue_bytes: \"4 parsecs\" is not a size: write it like 512B, 64KiB, 4MiB, 1GiB",
        ),
        ("[limits]\nmax_clients = 0\n", "sinew.toml:2: limits.max_clients: has to be at least 1"),
        (
            "[limits]\nkeep_alive = \"40s\"\n",
            "sinew.toml:2: limits.keep_alive: 40s is more than half of limits.idle_timeout (1m): links would be cut \
             between two pings",
        ),
        ("[limits]\nlease_min = \"100ms\"\n", "sinew.toml:2: limits.lease_min: has to be at least 1s"),
        (
            "[limits]\nlease_default = \"2h\"\n",
            "sinew.toml:2: limits.lease_default: 2h is not between limits.lease_min (10s) and limits.lease_max (1h)",
        ),
        (
            "[limits]\nmax_message_bytes = \"65MiB\"\n",
            "sinew.toml:2: limits.max_message_bytes: 65MiB is more than the protocol carries, 64MiB",
        ),
    ] {
        assert_eq!(complaint(text), expected);
    }
    let syntax = complaint("realm = \"a\"\nopen = \n");
    assert!(syntax.starts_with("sinew.toml:2: "), "{syntax}");
    let missing =
        Loader::new(Settings::default()).file(Path::new("/nowhere/sinew.toml")).expect_err("there is no file");
    assert!(missing.to_string().starts_with("/nowhere/sinew.toml: "), "{missing}");
}

#[test]
fn a_file_is_read_however_it_was_saved_or_the_cause_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("sinew.toml");
    let load = |bytes: &[u8]| {
        std::fs::write(&path, bytes).expect("a file");
        Loader::new(Settings::default()).file(&path).and_then(Loader::finish)
    };
    let text = "realm = \"a\"\n[log]\nlevel = \"warning\"\nformat = \"JSON\" # Nië 👍\n";
    let utf16 =
        |unit: fn(u16) -> [u8; 2]| [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(unit).collect::<Vec<_>>();
    for saved in [
        text.as_bytes().to_vec(),
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        text.replace('\n', "\r\n").into(),
        text.replace('\n', "\r").into(),
    ] {
        let loaded = load(&saved).unwrap_or_else(|error| panic!("{error}: {saved:?}"));
        let config = &loaded.settings();
        assert_eq!((&*config.realm, &*config.log.level, config.log.format), ("a", "warn", LogFormat::Json));
        assert_eq!(loaded.origin(key("log.level")), &Origin::File(path.clone(), 3));
    }
    for (bytes, cause) in [
        (&b"open = true\nrealm = \"a\" # Ni\xeb\n"[..], ":2: this is not UTF-8: save the file as UTF-8"),
        (&utf16(u16::to_le_bytes)[2..], ":1: this is not UTF-8"),
        (&[0xff, 0xfe, b'a', 0, b'b'], ":1: this is not UTF-8"),
        (&[0xff, 0xfe, 0, 0xd8], ":1: this is not UTF-8"),
        ("open = true\nrealm = “a”\n".as_bytes(), ":2: “ is a typographic quote: write \" in its place"),
        ("realm\u{a0}= \"a\"\n".as_bytes(), ":1: has an invisible character (U+00A0)"),
        (b"```toml\nrealm = \"a\"\n```\n", ":1: ``` belongs to the page"),
        (&vec![b'#'; (1 << 20) + 1], ": has more than 1MiB: too large for a configuration file"),
    ] {
        let error = load(bytes).expect_err(cause).to_string();
        assert!(error.contains(cause) && error.len() < 300, "{error}");
    }
    let endless = Loader::new(Settings::default()).file(Path::new("/dev/zero")).expect_err("has no end");
    assert!(endless.to_string().starts_with("/dev/zero: has more than 1MiB"), "{endless}");
}

#[test]
fn a_restore_expects_a_store_and_a_later_value_ends_it() {
    let fields = |loader: Loader| {
        let settings = loader.finish().expect("is valid").settings();
        (settings.store_expected, settings.store_restore)
    };
    let from_file = || {
        Loader::new(Settings::default()).toml(Path::new("sinew.toml"), "store.expected = 'restore'").expect("is read")
    };

    assert_eq!(fields(from_file()), (Some(true), true));
    assert_eq!(
        fields(from_file().environment([var("SINEW_STORE_EXPECTED", "true")]).expect("is read")),
        (Some(true), false)
    );
    assert!(complaint("store.expected = 'restor'").contains("auto or restore"));
}

#[test]
#[ignore = "slow"]
fn no_message_repeats_a_whole_input() {
    let long = "x".repeat(500_000);
    for key in KEYS {
        let text = format!("{} = \"{long}\"\n", key.name);
        if let Err(error) = read(&text) {
            assert!(error.to_string().len() < 400, "{}: {}", key.name, error.to_string().len());
        }
    }
    assert!(complaint(&format!("{long} = 1\n")).len() < 200);
    assert!(complaint(&format!("realm = \"a\"\n{long} \"a\"\n")).len() < 200);
}

#[test]
fn a_service_of_kubernetes_stops_no_node() {
    // What every container of the namespace gets for Services named sinew, sinew-mesh and so on.
    let variables = ["", "_MESH", "_LINK", "_LOG", "_LIMITS", "_TRACE", "_ADMIN"].iter().flat_map(|service| {
        [
            ("_SERVICE_HOST", "10.0.0.1"),
            ("_SERVICE_PORT", "4500"),
            ("_SERVICE_PORT_QUIC", "4500"),
            ("_PORT", "udp://10.0.0.1:4500"),
            ("_PORT_4500_UDP", "udp://10.0.0.1:4500"),
            ("_PORT_4500_UDP_PROTO", "udp"),
            ("_PORT_4500_UDP_PORT", "4500"),
            ("_PORT_4500_UDP_ADDR", "10.0.0.1"),
        ]
        .map(|(name, value)| var(&format!("SINEW{service}{name}"), value))
    });
    let loaded = Loader::new(Settings::default()).environment(variables).and_then(Loader::finish).expect("is fine");
    assert_eq!(loaded.settings(), Settings::default());
    // Somebody's own idea of a setting.
    let wrong = Loader::new(Settings::default()).environment([var("SINEW_MESH_PORT", "4500")]);
    assert!(wrong.expect_err("is no key").to_string().contains("unknown key \"mesh.port\""));
}

#[test]
fn unknown_variables_are_refused_where_they_can_only_be_ours() {
    let load = |name: &str| Loader::new(Settings::default()).environment([var(name, "1")]).map(|_| ());
    assert!(load("SINEW_SERVER").is_ok());
    assert!(load("SINEW_PORT").is_ok());
    let error = load("SINEW_LIMITS_MAX_CLIENT").expect_err("a typing error").to_string();
    assert_eq!(
        error,
        "SINEW_LIMITS_MAX_CLIENT: unknown key \"limits.max_client\"; did you mean \"limits.max_clients\"?"
    );
}

#[test]
fn other_hosts_are_let_in_only_on_request() {
    for listen in ["quic://0.0.0.0:4400", "tls://192.0.2.7:4400", "tls://[::]:4400", "quic://example.org:4400"] {
        let text = complaint(&format!("listen = \"{listen}\"\n"));
        assert!(text.starts_with("sinew.toml:1: listen: "), "{text}");
        assert!(text.contains(listen) && text.contains("--open"), "{text}");
        assert!(read(&format!("open = true\nlisten = \"{listen}\"\n")).is_ok());
    }
    for listen in ["quic://127.0.0.1:4400", "tls://[::1]:0", "tls://localhost:0", "unix:///tmp/sinew.sock"] {
        assert!(read(&format!("listen = [\"{listen}\"]\n")).is_ok(), "{listen}");
    }
    let admin = complaint("admin = \"0.0.0.0:4600\"\n");
    assert!(admin.starts_with("sinew.toml:1: admin: 0.0.0.0:4600 can be reached from other hosts"), "{admin}");
}

#[test]
fn listeners_have_defaults_that_follow_the_data_directory() {
    let names = |config: &Settings| config.listeners().iter().map(ToString::to_string).collect::<Vec<_>>();
    let mut config = Settings::default();
    assert_eq!(names(&config), ["quic://127.0.0.1:4400", "tls://127.0.0.1:4400"]);
    config.data_dir = Some(PathBuf::from("/var/lib/sinew"));
    assert_eq!(names(&config)[2], "unix:///var/lib/sinew/sinew.sock");
    assert_eq!(config.identity_file(), Some(PathBuf::from("/var/lib/sinew/identity")));
    let loaded = read("listen = [\"quic://127.0.0.1:1\", \"tls://127.0.0.1:2,tls://127.0.0.1:3\"]\n").expect("is fine");
    assert_eq!(names(&loaded.settings()), ["quic://127.0.0.1:1", "tls://127.0.0.1:2", "tls://127.0.0.1:3"]);
    let twice = complaint("listen = [\"tls://127.0.0.1:2\", \"tls://127.0.0.1:2\"]\n");
    assert_eq!(twice, "sinew.toml:1: listen: tls://127.0.0.1:2 is there twice");
    assert_eq!(complaint("listen = []\n"), "sinew.toml:1: listen: is empty: nobody could connect");
}

#[test]
fn every_key_has_one_name_one_variable_and_a_value() {
    let names: BTreeSet<_> = KEYS.iter().map(|key| key.name).collect();
    let variables: BTreeSet<_> = KEYS.iter().map(Key::variable).collect();
    assert_eq!(names.len(), KEYS.len());
    assert_eq!(variables.len(), KEYS.len());
    for key in KEYS {
        assert!(!key.help.is_empty(), "{}", key.name);
    }
    assert_eq!(key("limits.max_clients").variable(), "SINEW_LIMITS_MAX_CLIENTS");
    assert_eq!(key("data-dir").variable(), "SINEW_DATA_DIR");
}

#[test]
fn the_mesh_is_configured_by_table_and_by_flag() {
    let table = read("[mesh]\nlisten = \"off\"\nbootstrap = [\"/dns4/a/tcp/4500\"]\nuse_relays = \"always\"\n")
        .expect("is fine");
    assert_eq!(table.settings().mesh.listeners(), [""; 0]);
    let flags =
        read("mesh = [\"/ip4/127.0.0.1/tcp/1\"]\nbootstrap = \"/dns4/a/tcp/1,/dns4/b/tcp/1\"\n").expect("is fine");
    assert_eq!(flags.settings().mesh.listeners(), ["/ip4/127.0.0.1/tcp/1"]);
    assert_eq!(flags.settings().mesh.bootstrap.len(), 2);
    assert_eq!(
        (key("mesh").variable(), key("mesh.bootstrap").variable()),
        ("SINEW_MESH".into(), "SINEW_BOOTSTRAP".into())
    );
    for (wrong, key) in [
        ("mesh = \"/ip4/0.0.0.0/tcp/1\"", "mesh.listen"),
        ("bootstrap = \"node1:port\"", "mesh.bootstrap"),
        ("[mesh]\nadvertise = \"unix:///run/s.sock\"", "mesh.advertise"),
        ("[mesh]\npool_max = 0", "mesh.pool_max"),
    ] {
        let error = read(wrong).expect_err(wrong).to_string();
        assert!(error.contains(key), "{error}");
    }
}

#[test]
fn what_is_shown_reads_back() {
    let file = "admin = \"off\"\nrealm = \"a\"\ndata_dir = \"/var/\\\"odd\\\"\"\n[log]\nformat = \"json\"\n\
                [limits]\nqueue_memory = \"1GiB\"\ndedup_window = \"1m 30s\"\nmax_clients = 0x10\n";
    let loaded = read(file).expect("is fine");
    assert_eq!(loaded.settings().log.format, LogFormat::Json);
    assert_eq!(loaded.settings().limits.max_clients, 16);
    let shown = loaded.to_toml();
    let again = read(&shown).unwrap_or_else(|e| panic!("{e}\n{shown}"));
    assert_eq!(again.settings().listeners(), loaded.settings().listeners());
    assert_eq!(again.settings().identity_file(), loaded.settings().identity_file());
    assert_eq!(again.settings().mesh.listeners(), loaded.settings().mesh.listeners());
    let fixed = |config: &Settings| {
        let mesh = Mesh { listen: None, ..config.mesh.clone() };
        Settings { listen: None, identity: None, mesh, ..config.clone() }
    };
    assert_eq!(fixed(&again.settings()), fixed(&loaded.settings()), "\n{shown}");
    assert!(shown.contains("queue_memory = \"1GiB\""), "{shown}");
    assert!(shown.lines().any(|line| line.starts_with("realm = \"a\"") && line.ends_with("# sinew.toml:2")), "{shown}");
    assert!(
        shown.lines().any(|line| line.starts_with("keep_alive = \"15s\"") && line.ends_with("# default")),
        "{shown}"
    );

    let rows = loaded.to_json();
    assert_eq!(rows["limits.queue_memory"], json!({ "value": "1GiB", "origin": "sinew.toml:7" }));
    assert_eq!(rows["limits.max_clients"]["value"], json!(16));
    assert_eq!(rows["open"], json!({ "value": false, "origin": "default" }));
}

#[test]
fn the_admin_token_is_checked_and_never_shown() {
    let token = "a-token.of_some~LENGTH-16";
    let loaded = read(&format!("admin_token = \"{token}\"\n")).expect("is fine");
    assert_eq!(loaded.settings().admin_token.as_ref().map(sinew_node::Secret::reveal), Some(token));
    let shown = [loaded.to_toml(), loaded.to_json().to_string(), format!("{:?}", loaded.settings())];
    for text in &shown {
        assert!(text.contains("***") && !text.contains(token), "{text}");
    }
    let again = read(&shown[0]).expect("what is shown can be read");
    assert_eq!(again.settings().admin_token, None, "a mask is no token");
    for (wrong, problem) in [
        ("fifteen-letters", "admin_token: is 15 bytes long, not 16 to 128"),
        (&*"x".repeat(129), "admin_token: is 129 bytes long, not 16 to 128"),
        ("sixteen letters!", "admin_token: has something other than letters"),
    ] {
        let error = complaint(&format!("admin_token = \"{wrong}\"\n"));
        assert!(error.contains(problem) && !error.contains(wrong), "{error}");
    }
}

#[test]
fn names_are_validated_and_numbered() {
    let config = read("name = \" küche_2.eu \"").expect("is valid").settings();
    assert_eq!(config.node_name(), "küche_2.eu");
    assert_eq!(config.nth(0).expect("is valid").node_name(), "küche_2.eu-1");
    let unnamed = Settings::default();
    assert!(unnamed.nth(4).expect("is valid").node_name().ends_with("-5"));
    for (name, problem) in [("", "0 bytes long"), (&*"x".repeat(65), "not 1 to 64"), ("a b", "contains ' '")] {
        let error = complaint(&format!("name = \"{name}\""));
        assert!(error.starts_with("sinew.toml:1: name: ") && error.contains(problem), "{error}");
    }
}
