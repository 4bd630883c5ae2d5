//! What digests tell apart, and what they do not.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use serde_json::json;

use super::*;

fn digest_of(value: impl Serialize) -> Digest {
    let mut digest = Digest::default();
    digest.add("it", &value);
    digest
}

fn differs(one: impl Serialize, other: impl Serialize) -> Option<String> {
    digest_of(one).difference(&digest_of(other))
}

#[derive(Serialize)]
struct Booking {
    seats: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    row: Option<u8>,
}

#[derive(Serialize)]
struct LaterBooking {
    note: Option<&'static str>,
    row: Option<u8>,
    seats: u64,
}

#[derive(Serialize)]
enum Refusal {
    TooMany { max: u32, why: &'static str },
    Full { max: u32, why: &'static str },
}

#[test]
fn a_field_that_only_one_program_has_is_not_compared() {
    let later = |seats, row| LaterBooking { note: Some("aisle"), row, seats };
    let old = || vec![Booking { seats: 8, row: None }];
    assert_eq!(differs(old(), vec![later(8, None)]), None);
    assert_eq!(differs(old(), vec![later(4, None)]).as_deref(), Some("it/[]/seats"));
    assert_eq!(differs(old(), vec![later(8, Some(0))]).as_deref(), Some("it/[]/row"));
    assert_eq!(differs(old(), Vec::<LaterBooking>::new()).as_deref(), Some("it"));
}

#[test]
fn a_flattened_struct_has_fields_too() {
    #[derive(Serialize)]
    struct Flat<T> {
        #[serde(flatten)]
        inner: T,
    }
    let old = || Flat { inner: Booking { seats: 8, row: None } };
    let later = |seats| Flat { inner: LaterBooking { note: Some("aisle"), row: None, seats } };
    assert_eq!(differs(old(), later(8)), None);
    assert_eq!(differs(old(), later(4)).as_deref(), Some("it/seats"));
}

#[test]
fn lists_have_an_order_and_maps_and_sets_have_none() {
    let map = || (0..100).map(|key| ((key, "k"), HashSet::from([key, key + 1]))).collect::<HashMap<_, _>>();
    assert_eq!(differs(map(), map()), None);
    assert_eq!(differs(HashSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3])), None);
    assert!(differs(HashSet::from([1, 2]), HashSet::from([1, 3])).is_some());
    assert!(differs(HashMap::from([("a", ())]), HashMap::from([("b", ())])).is_some());
    assert!(differs(HashMap::from([((1, 2), 0)]), HashMap::from([((2, 1), 0)])).is_some());
    assert!(differs(vec![1, 2], vec![2, 1]).is_some());
    assert!(differs(&[1, 2][..], &[2, 1][..]).is_some());
    assert!(differs(VecDeque::from([1, 2]), VecDeque::from([2, 1])).is_some());
    assert!(differs((1, 2), (2, 1)).is_some());
    assert!(differs(json!({ "a": [1, 2] }), json!({ "a": [2, 1] })).is_some());
    assert_eq!(differs(json!({ "a": 1, "b": 2 }), json!({ "b": 2, "a": 1 })), None);
}

#[test]
fn scalars_differ_by_their_values() {
    assert!(differs(-1_i64, u64::MAX).is_some() && differs(0.1, 0.2).is_some() && differs("a", "").is_some());
    assert!(differs(Some(0), None::<u8>).is_some() && differs(Some(None::<u8>), None::<u8>).is_some());
    assert!(differs(Ok::<u8, u8>(1), Err::<u8, u8>(1)).is_some());
    assert_eq!((differs(-7_i8, -7_i128), differs(f64::NAN, -f64::NAN)), (None, None));
}

#[test]
fn an_error_counts_without_its_words() {
    let failed = |error: Refusal| {
        let mut digest = Digest::default();
        digest.add_error("book", 7, &error);
        digest
    };
    let old = failed(Refusal::TooMany { max: 10, why: "to many" });
    assert_eq!(old.difference(&failed(Refusal::TooMany { max: 10, why: "too many" })), None);
    assert!(old.difference(&failed(Refusal::TooMany { max: 4, why: "to many" })).is_some());
    assert!(old.difference(&failed(Refusal::Full { max: 10, why: "to many" })).is_some());
}

#[test]
fn replies_count_with_their_indices_and_sums_add_up() {
    let replies = |replies: &[(Index, u32)]| {
        let mut digest = Digest::default();
        replies.iter().for_each(|(index, reply)| digest.add_reply("add", *index, reply));
        digest
    };
    assert!(replies(&[(1, 5), (2, 6)]).difference(&replies(&[(1, 6), (2, 5)])).is_some());
    let mut sums = Sums::new();
    let mut calls = Calls::new();
    for part in [replies(&[(1, 5), (2, 6)]), replies(&[(9, 7)])] {
        part.add_sums_to(&mut sums);
        part.add_calls_to(&mut calls);
    }
    assert_eq!((sums, calls["add"]), (replies(&[(1, 5), (2, 6), (9, 7)]).sums(), (1, 9)));
}

#[test]
fn deep_and_wide_values_stay_within_the_bounds() {
    let nested = |last: u8| (0..400).fold(json!(last), |inner, _| json!([inner]));
    assert!(differs(nested(1), nested(2)).is_some());
    assert!(digest_of(nested(1)).sums().len() < 20);

    #[derive(Serialize)]
    struct Wide {
        #[serde(flatten)]
        keys: HashMap<String, u32>,
    }
    let wide = || digest_of(Wide { keys: (0..2_000).map(|key| (key.to_string(), key)).collect() });
    assert!(wide().sums().len() <= FIELDS_MAX);
    assert_eq!(wide().difference(&wide()), None);
}

/// Logs and recorded histories hold sums. If this fails, raise [`DIGEST_FORMAT`].
#[test]
fn the_sums_of_a_format_never_change() {
    let mut digest = digest_of((Booking { seats: 8, row: Some(2) }, HashMap::from([("ada", vec![1.5])]), Some("text")));
    digest.add_error("book", 7, &Refusal::Full { max: 10, why: "" });
    expect_test::expect![[r#"
        2: {
            "book": 0,
            "book/error": 3649352547,
            "book/error/Full": 0,
            "book/error/Full/max": 3682755609,
            "book/error/Full/why": 0,
            "it": 765636471,
            "it/[]": 4273315064,
            "it/[]/row": 3100330439,
            "it/[]/seats": 3495641766,
            "it/[]/{}": 3768748844,
            "it/[]/{}/[]": 282032837,
        }"#]]
    .assert_eq(&format!("{DIGEST_FORMAT}: {:#?}", digest.sums()));
}
