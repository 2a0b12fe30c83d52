//! Passwords and keys that were replaced or revoked stay out of later lists.

use proptest::prelude::*;
use sinew_access::*;

use crate::support::*;

fn password(n: u8) -> Credential {
    Credential::generate_secret([n; 32]).1
}

fn login(n: u8) -> String {
    format!("clients.a = {{ {}, call = ['x'] }}", password(n))
}

fn read(lists: &[&List]) -> EndedSecrets {
    let mut ended = EndedSecrets::default();
    lists.windows(2).for_each(|pair| ended.read_change(pair[0], pair[1]));
    ended
}

fn secret_of(list: &List, login: &str) -> Option<Credential> {
    Some(list.client(&name(login)).ok()?.credential)
}

#[test]
fn an_earlier_line_gets_the_newer_password_unless_its_name_is_confirmed() {
    let (old, new) = (list(&login(1).replace("'x'", "'y'")), list(&login(2)));
    let mut ended = read(&[&old, &new]);

    let (kept, logins) = ended.withhold(&old, Some(&new), &["b".to_owned()]).unwrap();
    assert_eq!((secret_of(&kept, "a"), logins), (Some(password(2)), vec![name("a")]));
    assert!(kept.to_string().contains("\"y\""));

    let (revived, logins) = ended.withhold(&old, Some(&new), &["a".to_owned()]).unwrap();
    assert_eq!((secret_of(&revived, "a"), logins), (Some(password(1)), Vec::new()));

    ended.distrust_successors();
    assert_eq!(secret_of(&ended.withhold(&old, None, &[]).unwrap().0, "a"), None);
}

#[test]
fn a_deleted_line_ends_no_secret_until_its_name_gets_another() {
    let (first, empty, second) = (list(&login(1)), list(""), list(&login(2)));
    assert!(read(&[&first, &empty]).withhold(&first, Some(&empty), &[]).unwrap().1.is_empty());

    let (kept, _) = read(&[&first, &empty, &second]).withhold(&first, Some(&second), &[]).unwrap();
    assert_eq!(secret_of(&kept, "a"), Some(password(2)));
}

#[test]
fn a_revoked_password_does_not_return_under_another_name() {
    let first = list(&login(1));
    let revoked = first.revoke("a", at(0)).unwrap();
    let renamed = list(&login(1).replace("clients.a", "clients.b"));

    let (kept, logins) = read(&[&first, &revoked]).withhold(&renamed, Some(&revoked), &[]).unwrap();
    assert_eq!((secret_of(&kept, "b"), logins), (None, vec![name("b")]));
}

#[test]
fn a_list_that_has_lost_still_ends_a_secret() {
    let base = node(&login(1));
    let (mut lost, mut winner) = (base.clone(), base.clone());
    change(&mut lost, |list| list.rotate(&name("a"), password(2))?.finish_rotation(&name("a")));

    let mut ended = EndedSecrets::default();
    let mut read = |node: &Spread| ended.read(signed(node).head(), signed(node).list().clone());
    read(&base);
    read(&lost);
    for role in ["one", "two"] {
        change(&mut winner, |list| list.role(&name(role), &Rules::default()));
        read(&winner);
    }

    let (kept, _) = ended.withhold(signed(&winner).list(), None, &[]).unwrap();
    assert_eq!(secret_of(&kept, "a"), Some(password(2)));
}

#[test]
fn a_recovery_drops_only_the_revocations_that_are_named() {
    let old = list("clients.a = { key = '@1' }\nclients.b = { key = '@2' }");
    let later = old.revoke("a", at(0)).unwrap().revoke("b", at(0)).unwrap();

    let (kept, revoked) = old.with_later_revocations(&later, &["b".to_owned()]).unwrap();
    assert_eq!(revoked, ["a"]);
    assert_eq!([secret_of(&kept, "a"), secret_of(&kept, "b")], [None, Some(Credential::Key(key(2)))]);
}

#[test]
fn only_an_expiring_invite_has_a_date() {
    let expiring = Invite::new(Invite::expiring_key([1; 32], at(5)), realm(), Version::default(), Vec::new()).unwrap();
    assert_eq!(expiring.reveal().parse::<Invite>().unwrap().until(), Some(at(5)));
    assert_eq!(Invite::expiring_key([1; 32], at(5)).seed()[22..], [0, 107, 73, 210, 5, 2, 115, 8, 196, 233]);
    assert!((0..=255).all(|n| invite(n).until().is_none()));
}

proptest! {
    #[test]
    fn no_series_of_changes_and_undos_revives_a_password(steps in prop::collection::vec((0..5_u8, any::<usize>()), 1..16)) {
        let a = name("a");
        let mut lists = vec![list(&login(0))];
        let (mut held, mut gone) = (vec![password(0)], Vec::new());

        for (fresh, (kind, pick)) in (1..).zip(steps) {
            let current = lists.last().unwrap();
            let next = match kind {
                0 => current.grant(&a, list(&login(fresh)).client(&a).unwrap()),
                1 => current.rotate(&a, password(fresh)),
                2 => current.finish_rotation(&a),
                3 => Ok(list("")),
                _ => {
                    let ended = read(&lists.iter().collect::<Vec<_>>());
                    Ok(ended.withhold(&lists[pick % lists.len()], Some(current), &[]).unwrap().0)
                }
            };
            let Ok(next) = next else { continue };

            if let Ok(client) = next.client(&a) {
                let valid: Vec<_> = client.credentials().collect();
                prop_assert!(valid.iter().all(|secret| !gone.contains(secret)), "{next}");
                gone.extend(held.iter().filter(|secret| !valid.contains(secret)));
                held = valid;
            }
            lists.push(next);
        }
    }
}
