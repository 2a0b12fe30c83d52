//! A variable must never make a command fail that has worked with it. So a flag that is added to a released command
//! gets a variable that no script can have set for another purpose.

use std::collections::HashMap;

use clap::Command;

/// Each released command, with the flags whose variable is their name or was chosen before this rule. Add the commands
/// of each release here, but never a flag to a line.
const RELEASED: &str = include_str!("released-flags.txt");

/// The command, the flag and the variable of all flags that have one.
fn variables(command: &Command, path: &str) -> Vec<(String, String, String)> {
    let own = command.get_arguments().filter_map(|flag| Some((flag.get_long()?, flag.get_env()?.to_str()?)));
    let own = own.map(|(flag, variable)| (path.to_owned(), flag.to_owned(), variable.to_owned()));
    let inner = command.get_subcommands().flat_map(|inner| variables(inner, &format!("{path} {}", inner.get_name())));
    own.chain(inner).collect()
}

fn breaches(command: &Command) -> Vec<String> {
    let released: HashMap<_, _> = RELEASED.lines().filter_map(|line| line.split_once(':')).collect();
    let all = variables(command, "sinew");

    let mut breaches = Vec::new();
    for (path, flag, variable) in &all {
        if released.get(path.as_str()).is_none_or(|flags| flags.split(' ').any(|known| known == flag)) {
            continue;
        }

        let own = format!("{path} {flag}").replace([' ', '-'], "_").to_uppercase();
        let is_shared = all.iter().filter(|(.., other)| other == variable).count() > 1
            || sinew_node::KEYS.iter().any(|key| key.variable() == *variable);
        if *variable != own || is_shared {
            breaches.push(format!("`{path} --{flag}` reads {variable}, but needs a variable of its own: {own}"));
        }
    }
    breaches
}

#[test]
fn a_flag_that_is_added_to_a_released_command_has_a_variable_of_its_own() {
    assert_eq!(breaches(&super::definition()), [""; 0]);
}

#[test]
fn a_new_flag_with_the_usual_variable_is_found() {
    let flag = clap::Arg::new("colour").long("colour");
    let command = super::with_variables(Command::new("sinew").subcommand(Command::new("pub").arg(flag)));
    assert_eq!(breaches(&command).len(), 1);
}
