use proptest::prelude::*;
use sinew_search::{ABOUT, Question, Ranking, about};
use sinew_wire::codec;
use sinew_wire::find::FoundRow;

use crate::size::size;

fn described(text: &str) -> Vec<(String, String)> {
    vec![(ABOUT.to_owned(), text.to_owned())]
}

fn ranking<'a>(services: &[(&str, &str)], question: &'a Question) -> Ranking<'a> {
    let mut ranking = Ranking::new(question);
    services.iter().for_each(|(name, text)| ranking.add(name, described(text)));
    ranking
}

pub(crate) fn find(services: &[(&str, &str)], question: &str) -> Vec<FoundRow> {
    ranking(services, &Question::new(question)).results(|_| 1)
}

fn names(services: &[(&str, &str)], question: &str) -> Vec<String> {
    find(services, question).into_iter().map(|row| row.name).collect()
}

#[test]
fn forms_of_a_word_match_each_other() {
    let families = [
        "ship ships shipped Shipping shipment",
        "query queries queried",
        "address addresses",
        "translate translating translation translator",
        "order orders ordered",
        "status statuses",
        "label printLabel label_2 labelled",
        "Größe größe GROSSE",
        "Küche ku\u{308}che kuche",
        "cafés cafe",
        "sensors sensor57 57",
        "Łódź lodz",
        "thé the\u{301}",
        "打印标签 标签",
    ];
    for family in families {
        for (word, other) in family.split(' ').zip(family.split(' ').skip(1)) {
            assert_eq!(names(&[("x", word), ("y", "unrelated")], other), ["x"], "{word} and {other}");
        }
    }
}

#[test]
fn stop_words_and_punctuation_match_nothing() {
    for question in ["", " ?! ", "what is a the of your"] {
        assert_eq!(find(&[("x", "What is the name of your cat?!")], question), []);
    }
}

#[test]
fn a_service_that_the_question_names_comes_first() {
    let services = [("parcels.label", "Prints a label"), ("a.b", "Something else"), ("print", ""), ("it", "")];
    assert_eq!(names(&services, "print a parcel label with `a.b`.")[..2], ["a.b", "parcels.label"]);
    assert_eq!(names(&services, " it\r\n"), ["it"]);
}

#[test]
fn one_common_word_is_not_enough() {
    let ids: Vec<_> = (0..50).map(|n| format!("n{n}")).collect();
    let services: Vec<_> = ids.iter().map(|id| (id.as_str(), "Returns data")).collect();
    assert_eq!(find(&services, "volcano eruption data"), []);
    assert_eq!(find(&services, "data").len(), 20);
    assert_eq!(find(&services, "current data").len(), 20, "half of the words are enough");
}

#[test]
fn a_long_description_is_cut_between_characters() {
    let text = "€".repeat(100) + " parcel";
    assert_eq!(about(&described(&text)).len(), 255);
    assert_eq!(find(&[("x", &text)], "parcel"), []);
}

#[test]
fn a_service_appears_once_with_its_best_description() {
    let rows = find(&[("label", ""), ("label", "Prints"), ("label", "Other")], "print label");
    assert_eq!(rows.iter().map(|row| about(&row.metadata)).collect::<Vec<_>>(), ["Prints"]);
}

#[test]
fn the_description_of_every_instance_is_searched() {
    for word in ["zebra", "giraffe"] {
        let question = Question::new(word);
        let mut ranking = Ranking::new(&question);
        ranking.add_instances("x", ["", "zebra", "giraffe"].map(described));
        assert_eq!(ranking.results(|_| 3).iter().map(|row| about(&row.metadata)).collect::<Vec<_>>(), [word]);
    }
}

#[test]
fn a_shortlist_stays_below_64_kib() {
    let question = Question::new("label");
    let mut ranking = Ranking::new(&question);
    (0..100).for_each(|n| ranking.add(&format!("label.{n}"), described(&"x".repeat(4_000))));
    assert!((60_000..65_000).contains(&codec::encode(&ranking.shortlist()).len()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    #[test]
    fn merged_shortlists_rank_like_one_list(
        texts in prop::collection::vec("([e-k]x ){0,6}", 1..300),
        per_node in 1..64_usize,
        text in "([e-l]x ){1,4}",
    ) {
        let ids: Vec<_> = (0..texts.len()).map(|n| format!("n{n}")).collect();
        let services: Vec<_> = ids.iter().zip(&texts).map(|(id, text)| (id.as_str(), text.as_str())).collect();
        let question = Question::new(&text);
        // A single node's shortlist is cut, and its totals must make up for that.
        for per_node in [per_node, services.len()] {
            let mut merged = Ranking::new(&question);
            for node in services.chunks(per_node) {
                merged.merge(ranking(node, &question).shortlist(), |_| true)?;
            }
            prop_assert_eq!(merged.results(|_| 1), find(&services, &text));
        }
    }

    #[test]
    fn damaged_input_gives_valid_results(damage in prop::collection::vec(any::<(usize, u8)>(), 0..6), text: String) {
        let mut bytes = codec::encode(&ranking(&[("a.label", "Prints labels")], &Question::new("label")).shortlist());
        for (at, byte) in damage {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        crate::untrusted::check(&bytes);
        crate::untrusted::check(text.as_bytes());
    }
}
