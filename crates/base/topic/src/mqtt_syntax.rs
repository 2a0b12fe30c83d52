//! Notices a name that was typed as for MQTT. It is valid, but matches nothing that its author has in mind.

/// How a dot, a space, `$`, `*` and `>` in an MQTT topic appear in a Sinew name.
const ESCAPES: [&str; 5] = ["//", "/20", "/24", "/2a", "/3e"];

/// Sinew's spelling of a name with the separators or wildcards of MQTT or AMQP. `None` if it has neither.
pub fn from_mqtt_syntax(name: &str) -> Option<String> {
    if !name.split('.').any(is_mqtt_syntax) {
        return None;
    }

    // In a whole MQTT filter, a dot is part of its level.
    let is_filter = name.split('/').any(is_wildcard) && !name.starts_with('$');
    let separators: &[char] = if is_filter { &['/'] } else { &['/', '.'] };
    let tokens = name.split(separators).map(|level| match level {
        "" => "/".to_owned(),
        "+" => "*".to_owned(),
        "#" => ">".to_owned(),
        level => level.replace('.', "//"),
    });
    Some(tokens.collect::<Vec<_>>().join("."))
}

fn is_wildcard(level: &str) -> bool {
    matches!(level, "+" | "#")
}

fn is_mqtt_syntax(token: &str) -> bool {
    let unescaped = ESCAPES.iter().fold(token.to_owned(), |rest, escape| rest.replace(escape, ""));
    is_wildcard(token) || (token != "/" && unescaped.contains('/'))
}

#[test]
fn names_of_other_systems_are_translated() {
    for (typed, meant) in [
        ("sensors/#", "sensors.>"),
        ("/sensors/+/temp", "/.sensors.*.temp"),
        ("sensors.#", "sensors.>"),
        ("spBv1.0/#", "spBv1//0.>"),
        ("$kv.config/lamp", "$kv.config.lamp"),
    ] {
        assert_eq!(from_mqtt_syntax(typed).as_deref(), Some(meant));
        assert_eq!(from_mqtt_syntax(meant), None);
    }
    assert_eq!([from_mqtt_syntax("c#.builds"), from_mqtt_syntax("a+b")], [None, None]);
}
