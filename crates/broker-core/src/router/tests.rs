//! Tests of reading routing keys from the `CC` and `BCC` headers, and delays from `x-delay`.

use amqp::{Table, Value};

use super::*;

fn headers(name: &str, value: Value) -> Table {
    [(name, value)].into_iter().collect()
}

#[test]
fn carbon_copies_are_the_strings_of_two_arrays() {
    let mut table = headers(
        "CC",
        Value::Array(vec!["a".into(), Value::I32(5), "b".into()]),
    );
    table.insert("BCC", Value::Array(vec!["c".into()]));
    let keys: Vec<&[u8]> = carbon_copy_keys(&table).unwrap().into_vec();
    assert_eq!(keys, [&b"a"[..], b"b", b"c"]);
    assert!(carbon_copy_keys(&Table::new()).unwrap().is_empty());
}

#[test]
fn carbon_copies_that_are_no_array_are_refused() {
    let refusal = carbon_copy_keys(&headers("CC", "a".into())).unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "invalid message: {unacceptable_type_in_header,\"CC\",longstr}"
    );
    let refusal = carbon_copy_keys(&headers("BCC", Value::Bool(true))).unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "invalid message: {unacceptable_type_in_header,\"BCC\",bool}"
    );
}

#[test]
fn a_long_delay_is_a_delay_in_every_type() {
    let sixty_days = Some(5_184_000_000);
    for (header, expected) in [
        (Value::I64(5_184_000_000), sixty_days),
        (Value::F64(5_184_000_000.0), sixty_days),
        (Value::from("5184000000"), sixty_days),
        (Value::I64(i64::MAX), Some(DELAY_MS_MAX)),
        (Value::F32(f32::MAX), Some(DELAY_MS_MAX)),
        (Value::F64(f64::INFINITY), Some(DELAY_MS_MAX)),
        (Value::from("18446744073709551615"), Some(DELAY_MS_MAX)),
        (Value::I64(i64::MIN), None),
        (Value::F64(f64::NAN), None),
        (Value::from("-18446744073709551615"), None),
    ] {
        assert_eq!(delay_ms_of(&header), expected, "{header:?}");
    }
}
