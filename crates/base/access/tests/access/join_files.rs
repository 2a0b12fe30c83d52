//! A join file as people pass it on works like a clean one.

use sinew_access::JoinFile;

use crate::support::*;

const ENTRIES: &str = "roles.sensors = { publish = ['sensors.{name}.>', 'status.{name}'], subscribe = ['config.>', 'time'] }\n\
                       # The display in the hall may only read. It's the one next to the door, and its key is in the safe.\n\
                       clients.display = { key = '@1', subscribe = ['sensors.>', 'status.>', 'weather.today.>'] }\n\
                       clients.a = { key = '@2', role = 'sensors' }";

fn clean() -> String {
    let node = node(ENTRIES);
    let list = Some((signed(&node).head().to_string(), signed(&node).list().to_string()));
    JoinFile { invite: invite(3), list }.reveal()
}

fn each_line(text: &str, change: impl Fn(&str) -> String) -> String {
    text.lines().map(|line| change(line) + "\n").collect()
}

fn cut(line: &str, width: usize) -> String {
    line.as_bytes().chunks(width).map(|part| str::from_utf8(part).unwrap()).collect::<Vec<_>>().join("\n")
}

/// Breaks at spaces. With `cuts`, a word that is longer than a line is cut on a line of its own.
fn wrap(line: &str, width: usize, cuts: bool) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in line.split(' ') {
        match lines.last_mut() {
            Some(last) if last.len() + 1 + word.len() <= width => *last = format!("{last} {word}"),
            _ if cuts => lines.extend(cut(word, width).lines().map(str::to_owned)),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

#[track_caller]
fn assert_reads(text: &str, clean: &str) {
    assert_eq!(text.parse::<JoinFile>().unwrap_or_else(|error| panic!("{error}:\n{text}")).reveal(), clean);
}

#[test]
fn it_may_be_indented_quoted_or_part_of_a_mail() {
    let clean = clean();
    for marks in ["    ", "\t", "> ", ">> ", "\u{a0}\u{a0}"] {
        let marked = each_line(&clean, |line| format!("{marks}{line}"));
        assert_reads(&marked, &clean);
        assert_reads(marked.trim(), &clean);
    }

    assert_reads(&format!("```\n{clean}```\n"), &clean);
    assert_reads(&format!("Hi Bob,\n\nhere it is:\n\n{clean}\nBest regards\nAnna\n"), &clean);
    assert_reads(&clean.replace('\n', "\n\n"), &clean);
}

#[test]
fn it_may_be_wrapped_at_any_usual_width() {
    let clean = clean();
    for width in 64..=100 {
        let wrappings: [&dyn Fn(&str) -> String; 3] =
            [&|line| cut(line, width), &|line| wrap(line, width, false), &|line| wrap(line, width, true)];

        for wrapping in wrappings {
            let wrapped = each_line(&clean, wrapping);
            assert_reads(&wrapped, &clean);
            assert_reads(&each_line(&wrapped, |line| format!("> {line}\r")), &clean);
        }
    }
}

#[test]
fn a_damaged_or_edited_file_is_refused_under_its_own_name() {
    let clean = each_line(&clean(), |line| format!("  {}", wrap(line, 72, false)));
    fails(clean.replace("'time'", "'>'").parse::<JoinFile>(), "the join file");
    fails(format!("{clean}  open = true\n").parse::<JoinFile>(), "the join file");
    fails(clean.replace("signer", "").parse::<JoinFile>(), "the join file is incomplete or damaged");
}

#[test]
fn an_invite_for_clients_is_no_join_file() {
    let file = sinew_access::InviteFile { name: name("lamps"), until: None, invite: invite(3) };
    assert!(file.reveal().parse::<JoinFile>().is_err());
}
