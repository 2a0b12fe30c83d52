//! `mosquitto.conf`, with its password and ACL files.

use sinew_access::{Login, Origin};
use sinew_import::Impact::{Differs, Unneeded};

use crate::support::*;

const MAIN: &str = "\
# Küche
pid_file /run/mosquitto.pid
persistence true
include_dir /etc/server/conf.d
max_queued_messages 5000
";

const LISTENERS: &str = "\
listener 1883
listener 8883 192.0.2.7   # the other site
certfile /etc/server/certs/a.pem
keyfile /etc/server/certs/a key.pem
cafile /etc/server/certs/chain.pem

listener 9001 localhost
protocol websockets
";

const LOGINS: &str = "allow_anonymous true\npassword_file /etc/server/passwd\nacl_file acl\n";

const ACL: &str = "\
topic read public/#
pattern write sensors/%u/#
pattern read cmd/%c

user john.doe
topic read Living Room/+
topic home/#
topic deny home/safe/#
topic read $SYS/#
";

pub(crate) fn files() -> Vec<(&'static str, String)> {
    let passwd = format!("john.doe:{HASH}\njohn_doe:{HASH}\n");
    let files = [
        ("mosquitto.conf", MAIN),
        ("conf.d/a.conf", LISTENERS),
        ("conf.d/B.conf", LOGINS),
        ("conf.d/README", "Any text."),
        ("passwd", &passwd),
        ("acl", ACL),
        ("certs/a.pem", ""),
        ("certs/a key.pem", ""),
    ];
    files.map(|(name, text)| (name, text.to_owned())).to_vec()
}

#[test]
fn listeners_limits_users_and_rules_carry_over() {
    let plan = plan(&files());
    let expected = [
        "mqtt.offline_messages = 5000",
        r#"protocols.listen = ["mqtt://[::]:1883", "mqtts://192.0.2.7:8883", "http://localhost:9001"]"#,
        r#"tls.certificate = "/etc/server/certs/a.pem""#,
        r#"tls.key = "/etc/server/certs/a key.pem""#,
        r#"http.origins = ["*"]"#,
    ];
    assert_eq!(settings(&plan), expected);
    assert_eq!(plan.broker.as_deref(), Some("127.0.0.1:1883"));
    assert_remarks(&plan, Differs, &[]);
    assert_remarks(&plan, Unneeded, &["mosquitto.conf:2: pid_file", "mosquitto.conf:3: persistence"]);

    let node = Node::new(&plan);
    let topics = [
        "public.a",
        "sensors.john//doe.t",
        "sensors.john_doe",
        "cmd.plug",
        "Living/20Room.a",
        "home",
        "home.safe",
        "/24SYS.a",
    ];
    let rights_of = |user| rights(&node.user(user, "open sesame").unwrap(), topics);
    assert_eq!(rights_of("john.doe"), ["", "w", "", "r", "r", "rw", "", "r"]);
    assert_eq!(rights_of("john_doe"), ["", "", "w", "r", "", "", "", ""]);
    assert_eq!(
        rights(&node.admit(Login::Anonymous, Origin::Plaintext).unwrap(), topics),
        ["r", "", "", "r", "", "", "", ""]
    );
    assert!(node.user("john.doe", "wrong").is_none());
}

#[test]
fn only_a_broker_that_admits_everybody_gets_no_list() {
    let local = plan(&[("mosquitto.conf", "")]);
    assert_eq!(settings(&local), [r#"protocols.listen = ["mqtt://127.0.0.1:1883"]"#]);
    let open = plan(&[("a.conf", "port 1884\nallow_anonymous true")]);
    assert_eq!(settings(&open), [r#"protocols.listen = ["mqtt://[::]:1884"]"#, "open = true"]);
    assert!(local.logins.is_none() && open.logins.is_none());
    for closed in ["listener 1883", "allow_anonymous false", "listener 1883\nallow_anonymous true\nplugin /auth.so"] {
        let plan = plan(&[("a.conf", closed)]);
        assert!(Node::new(&plan).admit(Login::Anonymous, Origin::Loopback).is_none(), "{closed}");
        assert!(plan.remarks[0].text.starts_with("no client can log in yet"), "{closed}");
    }
}

#[test]
fn an_anonymous_listener_does_not_open_one_that_asks_for_a_login() {
    for (host, is_local) in [("127.0.0.1", true), ("10.0.0.1", false)] {
        let main = format!(
            "per_listener_settings true\nlistener 1883 {host}\nallow_anonymous true\nlistener 1884\npassword_file passwd"
        );
        let plan = plan(&[("a.conf", main), ("passwd", format!("a:{HASH}"))]);
        let node = Node::new(&plan);
        let guest = node.admit(Login::Anonymous, Origin::Loopback).unwrap();
        assert!(guest.may_enter("mqtt", 1883) && !guest.may_enter("mqtt", 1884));
        assert_eq!(node.admit(Login::Anonymous, Origin::Encrypted).is_none(), is_local);
        assert_eq!(rights(&node.user("a", "open sesame").unwrap(), ["x"]), ["rw"]);
    }
}

#[test]
fn the_default_listener_admits_anonymous_clients_if_it_has_its_own_settings_and_no_passwords() {
    let import = |own: &str| {
        let main = format!("per_listener_settings true\nport 1883\n{own}\nlistener 1884\npassword_file passwd");
        plan(&[("a.conf", main), ("passwd", format!("a:{HASH}"))])
    };
    let guest = |own| Node::new(&import(own)).admit(Login::Anonymous, Origin::Plaintext);

    assert!(guest("").is_some_and(|guest| guest.may_enter("mqtt", 1883) && !guest.may_enter("mqtt", 1884)));
    assert!(guest("allow_anonymous false").is_none() && guest("password_file passwd").is_none());

    let remarks = import("password_file passwd").remarks;
    assert!(remarks.iter().any(|remark| remark.to_string().contains("a.conf:2: Mosquitto 2.0 also admits")));
}

#[test]
fn a_password_of_a_loopback_listener_does_not_work_from_elsewhere() {
    let user = |main: &str| Node::new(&plan(&[("a.conf", main), ("passwd", &format!("a:{HASH}"))]));
    let login = Login::Secret { name: "a", secret: "open sesame" };
    let main = "per_listener_settings true\nlistener 1883 127.0.0.1\npassword_file passwd";

    assert!(!user(main).admit(login, Origin::Loopback).unwrap().may_enter("sinew", 0));
    assert!(user(&format!("{main}\nlistener 1883 10.0.0.1")).admit(login, Origin::Encrypted).is_none());
}

#[test]
fn what_cannot_be_translated_allows_less_and_is_listed() {
    let main = "listener 1883\npassword_file /mosquitto/config/passwd\nacl_file acl\nlistener 1884\nmount_point a/\n\
                connection cloud\nremote_password hunter2";
    let acl = "pattern read dev-%c/#\npattern deny a/x%u\nuser a\ntopic a/#\ntopic $kv/#\nuser gone\ntopic b";
    let plan = plan(&[("a.conf", main), ("passwd", &format!("a:{HASH}\nb:{HASH}")), ("acl", acl)]);
    assert_eq!(settings(&plan), [r#"protocols.listen = ["mqtt://[::]:1883"]"#]);
    let expected = [
        "a.conf:2: this path does not exist, so passwd is used",
        "a.conf:5: mount_point",
        "a.conf:6: connection",
        "a.conf:7: remote_password: there is no outgoing bridge",
        "acl:1: %u and %c must be a whole level, so this line allows nothing",
        "acl:2: %u and %c must be a whole level, so this denies",
        "acl:2: this deny also overrides topic lines, such as acl:4",
        "acl:5: the access list cannot name",
        "acl:6: the user \"gone\" has no password",
        "passwd:2: the user \"b\" may do nothing",
    ];
    assert_remarks(&plan, Differs, &expected);
    assert_eq!(rights(&Node::new(&plan).user("a", "open sesame").unwrap(), ["a.xa", "a.b.c", "$kv.a"]), ["", "rw", ""]);
}

#[test]
fn the_forms_of_2_1_give_the_same_list_as_those_of_2_0() {
    let passwd = format!("john.doe:{HASH}");
    let result = |main: &str| {
        let plan = plan(&[("a.conf", main), ("passwd", &passwd), ("acl", ACL)]);
        (settings(&plan), list(&plan).to_string())
    };
    let passwords = "/usr/lib/mosquitto_password_file.so\nplugin_opt_password_file passwd";
    let acl = "mosquitto_acl_file.so\nplugin_opt_acl_file acl";
    let old = "listener 1883\npassword_file passwd\nacl_file acl";

    for main in [
        format!("listener 1883\nplugin {passwords}\nplugin {acl}"),
        format!("per_listener_settings true\nglobal_plugin {acl}\nlistener 1883\nplugin {passwords}"),
        format!("plugin_load a {acl}\nplugin_load p {passwords}\nlistener 1883\nplugin_use p\nplugin_use a"),
        format!("{old}\nlistener_allow_anonymous false\nallow_anonymous true"),
        format!("{old}\nlistener 9090\nprotocol http_api\nlistener_allow_anonymous true"),
        format!("{old}\nplugin mosquitto_persist_sqlite.so\nlistener 8883\ncrlfile revoked"),
    ] {
        assert_eq!(result(&main), result(old), "{main}");
    }
    assert_eq!(
        result(&format!("{old}\nlistener_allow_anonymous true")),
        result(&format!("{old}\nallow_anonymous true"))
    );

    let (settings, _) = result(&format!("{old}\nprotocol websockets\nwebsockets_origin https://a.example"));
    assert!(settings.contains(&r#"http.origins = ["https://a.example"]"#.to_owned()), "{settings:?}");
}

#[test]
fn an_error_names_the_file_and_line() {
    for (main, other, expected) in [
        ("\nlistener eighty", "", "a.conf:2: a port is a number"),
        ("allow_anonymous yes", "", "a.conf:1: allow_anonymous takes true or false"),
        ("listener 1\nACL_FILE other", "", "a.conf:2: expected the name of an option"),
        ("listener 1\nacl_file missing", "", "a.conf:2: missing does not exist"),
        ("listener 1\ncertfile other", "", "a.conf:2: TLS needs both"),
        (
            "listener 1\ncertfile a\nkeyfile b\nrequire_certificate true",
            "",
            "a.conf:4: require_certificate needs a cafile",
        ),
        ("listener 1\npassword_file other\nplugin /auth.so", "", "a.conf:3: this plugin may restrict"),
        ("listener 1\nplugin mosquitto_acl_file.so", "", "a.conf:2: no plugin_opt_ line"),
        ("acl_file other\nplugin mosquitto_acl_file.so\nplugin_opt_acl_file b", "", "a.conf:2: a listener has two"),
        ("listener 1\nclientid_prefixes a-", "", "a.conf:2: clientid_prefixes"),
        ("listener 1\nuse_identity_as_username true", "", "a.conf:1: a certificate as the login needs"),
        ("listener 1\nplugin_use acl", "", "a.conf:2: no plugin_load"),
        ("listener_allow_anonymous false\nlistener 1", "", "a.conf:1: this applies to no listener"),
        ("acl_file other", "user a\ntopic raed a", "other:2: the access is read"),
        ("acl_file other", "topic a/#/b", "other:1: "),
        ("acl_file other", "topic deny {a}", "other:1: the access list cannot name"),
        ("password_file other", "# users\na:hunter2", "other: line 2 has an unhashed password"),
    ] {
        let error = error(&[("a.conf", main), ("other", other)]);
        assert!(error.starts_with(expected) && !error.contains("hunter2"), "{error}");
    }
}
