//! `nats-server.conf`.

use sinew_access::{Login, Origin};
use sinew_import::Impact::{Differs, Unneeded};
use sinew_import::Options;

use crate::support::*;

const MAIN: &str = r#"// Küche
server_name = hall-1
listen: 0.0.0.0:4223; http: "127.0.0.1:8222"
max_payload 512KB   # per message
debug: false
jetstream { store_dir: $UNSET }
websocket {
    port: 8443
    tls: { cert_file: "./a.pem", key_file: './a.key', timeout: 2 }
    allowed_origins [ "https://a.example" ]
}
include ./auth/users.conf
no_auth_user: guest
"#;

const USERS: &str = r#"ORDERS = { publish = "orders.>", subscribe = ["_INBOX.>"] }
authorization {
  default_permissions = { publish: { deny: ">" }, subscribe: { allow: "news.*", deny: "news.secret" } }
  users = [
    { user: admin, password: $2a$04$1dwWH8UPHux38Ke0ff11OeoLG8KkusWGeBq3.XsvYoScIM/lWlmnK, permissions: {} }
    { user: "shop@example.com", password: $SECRET, permissions: $ORDERS },
    { user: worker, pass: "a\"b#c", permissions: { subscribe: "orders.*", allow_responses: true } }
    { user: guest }
  ]
}
"#;

pub(crate) fn files() -> Vec<(&'static str, String)> {
    let files = [("server.conf", MAIN), ("auth/users.conf", USERS), ("a.pem", ""), ("a.key", "")];
    files.map(|(name, text)| (name, text.to_owned())).to_vec()
}

#[test]
fn listeners_limits_users_and_permissions_carry_over() {
    let plan = plan(&files());
    let expected = [
        r#"http.origins = ["https://a.example"]"#,
        r#"protocols.listen = ["nats://[::]:4223", "https://[::]:8443"]"#,
        r#"tls.certificate = "/etc/server/a.pem""#,
        r#"tls.key = "/etc/server/a.key""#,
        r#"name = "hall-1""#,
        r#"admin = "127.0.0.1:8222""#,
        r#"limits.max_message_bytes = "524288B""#,
    ];
    assert_eq!(settings(&plan), expected);
    assert_remarks(&plan, Differs, &["auth/users.conf:3: the deny of news.secret", "server.conf:6: jetstream"]);
    assert_remarks(&plan, Unneeded, &["server.conf:5: debug", "server.conf:9: timeout"]);

    let node = Node::new(&plan);
    let topics = ["orders.1", "news.a", "news.secret", "_INBOX.a.1", "$SRV.PING"];
    assert_eq!(rights(&node.user("admin", "open sesame").unwrap(), topics), ["rw"; 5]);
    assert_eq!(rights(&node.user("shop@example.com", "from env").unwrap(), topics), ["w", "", "", "r", ""]);
    assert_eq!(rights(&node.user("worker", "a\"b#c").unwrap(), topics), ["r", "", "", "", ""]);
    assert_eq!(rights(&node.admit(Login::Anonymous, Origin::Plaintext).unwrap(), topics), ["", "r", "", "", ""]);
    assert!(node.user("admin", "open").is_none() && node.user("worker", "a").is_none());
    let list = list(&plan).to_string();
    assert!(
        list.contains("bcrypt = \"$2a$04$1dwWH8UPHux38Ke0ff11OeoLG8KkusWGeBq3.XsvYoScIM/lWlmnK\"")
            && !list.contains("from env"),
        "{list}"
    );
}

#[test]
fn a_single_login_and_json_work() {
    let token = plan(&[("a.conf", "authorization { token: s3.cr3t }")]);
    assert!(Node::new(&token).user("token", "s3.cr3t").is_some());
    let json = plan(&[("a.json", "{\n \"port\": 1,\n \"authorization\": {\"user\": \"a\", \"password\": \"b\"}\n}")]);
    assert_eq!(rights(&Node::new(&json).user("a", "b").unwrap(), ["x"]), ["rw"]);
}

#[test]
fn only_a_server_that_admits_everybody_gets_no_list() {
    let system = "accounts { SYS { users: [{ user: a, password: b }] } }\nsystem_account: SYS";
    for (text, is_open) in [
        ("listen: 192.0.2.7:-1", true),
        ("authorization { timeout: 1 }", true),
        (system, true),
        (&system.replace("SYS {", "APP {}, SYS {"), false),
        ("operator: /op.jwt", false),
        ("authorization { auth_callout { issuer: A } }", false),
    ] {
        let plan = plan(&[("nats.conf", text)]);
        assert_eq!(
            (plan.logins.is_none(), settings(&plan).contains(&"open = true".to_owned())),
            (is_open, is_open),
            "{text}"
        );
    }
}

#[test]
fn accounts_do_not_share_a_realm() {
    let files = [("nats.conf", "accounts {\nA { users: [{user: a, pass: x}] }\nB { users: [{user: b, pass: y}] }\n}")];
    assert!(error(&files).ends_with("with --account and one of A, B"));
    let plan = import_with(&files, &Options { account: Some("B".to_owned()), format: None }).unwrap();
    assert_remarks(&plan, Differs, &["nats.conf:2: the account A is left out"]);
    assert!(Node::new(&plan).user("a", "x").is_none() && Node::new(&plan).user("b", "y").is_some());
}

#[test]
fn a_queue_group_in_a_permission_never_widens_it() {
    let text = "authorization { users: [{ user: a, pass: b, permissions { sub { allow: ['x.*', 'jobs q'], deny: 'x.y q' } } }] }";
    let plan = plan(&[("nats.conf", text)]);
    assert_eq!(rights(&Node::new(&plan).user("a", "b").unwrap(), ["x.a", "x.y", "jobs"]), ["rw", "w", "w"]);
    let group = "nats.conf:1: permissions cannot name a queue group";
    assert_remarks(&plan, Differs, &[group, group, "nats.conf:1: the deny of x.y q"]);
}

#[test]
fn the_limits_of_responses_carry_over() {
    for (value, expected) in [
        ("false", None),
        ("{ max: 0, expires: '0s' }", Some((1, 120))),
        ("{ max: 3, expires: '1m1.5s' }", Some((3, 61))),
        ("{ max: -1, ttl: '3000ms' }", Some((u32::MAX.into(), 3))),
    ] {
        let text =
            format!("authorization {{ users: [{{ user: a, pass: b, permissions {{ allow_responses: {value} }} }}] }}");
        let user = Node::new(&plan(&[("nats.conf", text)])).user("a", "b").unwrap();
        assert_eq!(user.replies().map(|replies| (replies.max, replies.seconds)), expected, "{value}");
    }
}

#[test]
fn a_login_is_not_accepted_where_the_server_decided_otherwise() {
    let text = "no_auth_user: a\nwebsocket { port: 80, no_auth_user: b }\n\
                authorization { auth_callout { auth_users: [a] }, users: [{ user: a, pass: x }, { user: b, pass: x }] }";
    let node = Node::new(&plan(&[("nats.conf", text)]));
    let guest = node.admit(Login::Anonymous, Origin::Plaintext).unwrap();
    assert!(guest.may_enter("nats", 4222) && !guest.may_enter("nats", 80));
    assert!(node.user("b", "x").is_none());
}

#[test]
fn an_error_names_the_file_and_line() {
    let doubling: String = (0..30).map(|n| format!("v{} = [$v{n}, $v{n}]\n", n + 1)).collect();
    for (text, expected) in [
        ("port: 1\ntls {\n", "nats.conf:2: this { is never closed"),
        ("\nauthorization { token: \"hunter2 }", "nats.conf:2: this \" is never closed"),
        ("authorization {\n token: my hunter2\n}", "nats.conf:2: a key has no value"),
        ("authorization {\n token: $MISSING\n}", "nats.conf:2: the variable MISSING is not set"),
        ("authorisation { token: hunter2 }", "nats.conf:1: unknown key authorisation"),
        ("authorization { tokn: hunter2 }", "nats.conf:1: unknown key tokn"),
        ("authorization { users: [\n{ user: a, pass: b, permisions: {} }] }", "nats.conf:2: unknown key permisions"),
        ("authorization { token: '$2a$11$hunter2' }", "nats.conf:1: a bcrypt hash has 60 characters"),
        ("authorization { users: [{ user: a, pass: b }], proxy_required: true }", "unknown key proxy_required"),
        ("tls { cert_file: a, key_file: b, ocsp_peer: true }", "nats.conf:1: ocsp_peer"),
        ("tls { cert_file: a, key_file: b, pinned_certs: [c] }", "nats.conf:1: pinned_certs"),
        ("# nothing", "nats.conf: it has no settings"),
        ("max_payload: lots", "nats.conf:1: expected a whole number"),
        ("include missing.conf", "nats.conf:1: missing.conf does not exist"),
        ("include nats.conf", "nats.conf:1: more than 32 levels"),
        (&format!("a: {}", "[".repeat(100_000)), "nats.conf:1: more than 32 levels"),
        (&doubling, "the values exceed"),
    ] {
        let error = error(&[("nats.conf", text)]);
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
